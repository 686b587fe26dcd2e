FROM python:3
RUN pip install alembic psycopg2
ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY --chmod=755 migrations migrations
COPY --chmod=644 alembic.ini app.py ./
USER nobody
