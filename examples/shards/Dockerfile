# The program with the SDK, whose wheel is in this folder (README.md).
FROM python:3.15-slim
COPY synod_client-*.whl /tmp/
RUN pip install --no-cache-dir /tmp/synod_client-*.whl
COPY shards.py /
USER 65532:65532
ENTRYPOINT ["python", "/shards.py"]
