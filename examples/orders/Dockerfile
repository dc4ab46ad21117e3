# The service with the SDK, whose wheel is in this folder (README.md).
FROM python:3.15-slim
COPY requirements.txt synod_client-*.whl /tmp/
RUN pip install --no-cache-dir --requirement /tmp/requirements.txt /tmp/synod_client-*.whl
WORKDIR /app
COPY orders.py read_model.py page.html ./
USER 65532:65532
ENTRYPOINT ["python", "-m", "uvicorn", "orders:app", "--host=0.0.0.0", "--timeout-graceful-shutdown=5"]
