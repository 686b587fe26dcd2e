FROM python:3
COPY app /app
