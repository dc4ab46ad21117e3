# A Celery worker with the SDK, whose wheel is in this folder (README.md).
FROM python:3.15-slim
COPY requirements.txt synod_client-*.whl /tmp/
RUN pip install --no-cache-dir --requirement /tmp/requirements.txt /tmp/synod_client-*.whl
WORKDIR /app
COPY reminders.py ./
USER 65532:65532
ENTRYPOINT ["python", "-m", "celery", "--app=reminders", "worker", "--concurrency=2"]
