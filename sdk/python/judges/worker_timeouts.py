"""A pytest plugin for Celery's tests, with either broker. Its worker gets time to start and stop on a busy machine."""

import pytest


@pytest.fixture(scope="session")
def celery_worker_parameters(celery_session_app):
    celery_session_app.conf.worker_proc_alive_timeout = 60
    return {"ping_task_timeout": 60, "shutdown_timeout": 60}
