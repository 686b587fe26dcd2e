# One stage for each program. They share the first stage, which is built once.
FROM python:3 AS base
ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY --chmod=644 database.py redis.py web.py ./
RUN python3 -m compileall -q .
USER nobody

FROM base AS vote
COPY --chmod=644 vote.py ./
CMD ["python3", "vote.py"]

FROM base AS worker
COPY --chmod=644 worker.py ./
CMD ["python3", "worker.py"]

FROM base AS result
COPY --chmod=644 result.py ./
CMD ["python3", "result.py"]
