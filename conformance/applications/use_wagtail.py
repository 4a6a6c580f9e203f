"""Wagtail (Django, psycopg 3): pages published through the admin's forms, full-text search, reports."""
import re
from urllib.parse import urlencode

PACKAGES = "wagtail==8.0.1 psycopg[binary]==3.3.10"
MANAGE = ["python", "manage.py"]


def set_up(site):
    site.run("wagtail", "start", "project", ".")
    database = dict(ENGINE="django.db.backends.postgresql", HOST="127.0.0.1", PORT=site.database_port, NAME=site.name, USER=site.name)
    settings = f"DATABASES = {dict(default=database)}\nWAGTAIL_ENABLE_UPDATE_CHECK = False\n"
    (site.dir / "project/settings/local.py").write_text(settings)
    site.env["DJANGO_SUPERUSER_PASSWORD"] = "test-password"
    site.run(*MANAGE, "migrate")
    site.run(*MANAGE, "createsuperuser", "--noinput", "--username=editor", "--email=editor@example.invalid")


def start(site):
    site.serve("/", *MANAGE, "runserver", "--noreload", f"127.0.0.1:{site.port}")


def use(site, number):
    def submit(path, fields):
        token = re.findall('name="csrfmiddlewaretoken" value="(.*?)"', site.http("GET", path))[0]
        site.http("POST", path, urlencode({"csrfmiddlewaretoken": token, **fields}).encode())

    # The session is in the database, and outlives the restart.
    if number == 1:
        submit("/admin/login/", {"username": "editor", "password": "test-password"})
    home = site.sql("SELECT root_page_id FROM wagtailcore_site")
    for word, action in ("Running", "publish"), ("Waiting", "submit"), ("Passing", "publish"):
        fields = {"title": f"{word} rivers", "slug": f"{word.lower()}{number}", f"action-{action}": "1"}
        submit(f"/admin/pages/add/home/homepage/{home}/", fields)
    submit(f"/admin/pages/{site.sql('SELECT max(id) FROM wagtailcore_page')}/delete/", {})
    site.http("GET", f"/passing{number}/", status=404)
    assert "Running rivers" in site.http("GET", "/running1/")
    site.run(*MANAGE, "update_index")
    assert re.findall(r"\w+ rivers", site.http("GET", "/search/?query=river")) == ["Running rivers"] * number
    for page in "", f"pages/{home}/", "pages/search/?q=wait", "reports/workflow/", "reports/site-history/":
        assert "Waiting rivers" in site.http("GET", "/admin/" + page), page
    assert "Running rivers" in site.http("GET", "/admin/reports/aging-pages/")
