"""MLflow's tracking server (SQLAlchemy, Alembic): experiments, runs, searches, the model registry."""

PACKAGES = "mlflow==3.18.0 psycopg2-binary==2.9.13"


def set_up(site):
    site.env.update(MLFLOW_DISABLE_TELEMETRY="true", MLFLOW_MODEL_CATALOG_URI="", MLFLOW_SERVER_ENABLE_JOB_EXECUTION="false")


def start(site):
    store = f"--backend-store-uri=postgresql+psycopg2://{site.address}"
    site.serve("/health", "mlflow", "server", store, "--host=127.0.0.1", f"--port={site.port}", "--workers=1")


def use(site, number):
    def api(path, **body):
        return site.http("POST" if body else "GET", "/api/2.0/mlflow/" + path, body or None)

    experiment = api("experiments/create", name=f"tuning{number}")["experiment_id"]
    site.http("POST", "/api/2.0/mlflow/experiments/create", {"name": "tuning1"}, status=400)
    for depth in range(1, 6):
        run = api("runs/create", experiment_id=experiment, run_name=f"depth{depth}", start_time=depth)["run"]["info"]["run_id"]
        metrics = [{"key": "loss", "value": depth / step, "step": step, "timestamp": step} for step in range(1, 101)]
        api("runs/log-batch", run_id=run, metrics=metrics, params=[{"key": "kind", "value": "Tree"}])
        api("runs/update", run_id=run, status="FINISHED")
    assert len(api(f"metrics/get-history?run_id={run}&metric_key=loss&max_results=1000")["metrics"]) == 100
    api("registered-models/create", name=f"model{number}")
    version = api("model-versions/create", name="model1", source=f"runs:/{run}/model", run_id=run)["model_version"]["version"]
    api("registered-models/alias", name="model1", alias="best", version=version)
    assert api("registered-models/alias?name=model1&alias=best")["model_version"]["version"] == str(number)
    assert len(api("registered-models/search")["registered_models"]) == number
    api("runs/delete", run_id=run)
    ids = [found["experiment_id"] for found in api("experiments/search", max_results=9)["experiments"]]
    runs = api("runs/search", experiment_ids=ids, filter="metrics.loss > 0.025 and params.kind ILIKE 'tree'", order_by=["metrics.loss DESC"])
    assert [run["info"]["run_name"] for run in runs["runs"]] == ["depth4"] * number + ["depth3"] * number
