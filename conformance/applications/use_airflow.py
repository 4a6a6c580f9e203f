"""Airflow (SQLAlchemy, Alembic, advisory and row locks): a run with mapped tasks, and runs that its scheduler makes."""

PACKAGES = "apache-airflow-core==3.3.2 psycopg2-binary==2.9.13 asyncpg==0.32.0"
DAGS = """
from airflow.providers.standard.operators.empty import EmptyOperator
from airflow.sdk import DAG, task

@task
def square(n):
    return n * n

@task
def total(squares):
    return sum(squares)

with DAG("sums"):
    total(square.expand(n=[1, 2, 3]))

with DAG("steps", is_paused_upon_creation=False):
    EmptyOperator(task_id="first") >> EmptyOperator(task_id="second")
"""


def set_up(site):
    site.env.update(
        AIRFLOW_HOME=str(site.dir),
        AIRFLOW__DATABASE__SQL_ALCHEMY_CONN=f"postgresql+psycopg2://{site.address}",
        AIRFLOW__CORE__LOAD_EXAMPLES="false",
        AIRFLOW__CORE__PARALLELISM="1",
        AIRFLOW__API__BASE_URL=site.url,
    )
    (site.dir / "dags").mkdir()
    (site.dir / "dags/all.py").write_text(DAGS)
    site.run("airflow", "db", "migrate")
    site.run("airflow", "dags", "reserialize")


def start(site):
    site.spawn("airflow", "scheduler", "--skip-serve-logs")


def use(site, number):
    site.run("airflow", "dags", "trigger", "steps")
    site.run("airflow", "dags", "test", "sums")
    site.wait(lambda: site.sql("SELECT count(*) FROM dag_run WHERE state IN ('queued', 'running')") == "0")
    assert site.sql("SELECT state FROM dag_run").split() == ["success"] * 2 * number
    assert site.sql("SELECT value FROM xcom WHERE task_id = 'total'").split() == ["14"] * number
    if number == 2:
        site.run("airflow", "db", "clean", "--yes", "--clean-before-timestamp=2999-01-01", "--tables=dag_run,log")
        assert site.sql("SELECT count(*) FROM xcom") == "0"
