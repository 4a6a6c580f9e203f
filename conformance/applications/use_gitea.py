"""Gitea (xorm, lib/pq): repositories, issues, pull requests, searches, its own consistency check."""
import base64, getpass, os, shutil

PACKAGES = "gitea=1.25.5"
FROM_CONDA = True
GITEA = ["./gitea", "--config", "app.ini"]


def set_up(site):
    # Gitea does not run as root.
    site.user = "nobody" if os.geteuid() == 0 else None
    shutil.copy(site.programs / "gitea", site.dir)
    (site.dir / "app.ini").write_text(f"""
RUN_USER = {site.user or getpass.getuser()}
WORK_PATH = {site.dir}
[database]
DB_TYPE = postgres
HOST = 127.0.0.1:{site.database_port}
NAME = {site.name}
USER = {site.name}
PASSWD = sesame
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {site.port}
ROOT_URL = {site.url}/
DISABLE_SSH = true
OFFLINE_MODE = true
[security]
INSTALL_LOCK = true
[indexer]
ISSUE_INDEXER_TYPE = db
[oauth2]
ENABLED = false
[cron.update_checker]
ENABLED = false
""")
    site.env["USER"] = site.user or getpass.getuser()
    if site.user:
        site.work.chmod(0o711)
        for path in site.dir, site.dir / "app.ini":
            shutil.chown(path, site.user)
    site.run(*GITEA, "migrate")
    site.run(*GITEA, "admin", "user", "create", "--admin", "--username=owner", "--password=test-password", "--email=owner@example.invalid")
    token = site.run(*GITEA, "admin", "user", "generate-access-token", "--username=owner", "--scopes=all", "--raw")
    site.headers["Authorization"] = "token " + token.split()[-1]


def start(site):
    site.serve("/api/healthz", *GITEA, "web")


def use(site, number):
    def api(method, path, **body):
        return site.http(method, "/api/v1" + path, body or None)

    api("POST", "/orgs", username=f"group{number}")
    for name in "code", "scrap":
        api("POST", f"/orgs/group{number}/repos", name=name, auto_init=name == "code")
    api("DELETE", f"/repos/group{number}/scrap")
    repo = f"/repos/group{number}/code"
    label = api("POST", repo + "/labels", name="bug", color="#ff0000")["id"]
    milestone = api("POST", repo + "/milestones", title="first")["id"]
    for title in "Überlauf", "leak", "typo":
        issue = api("POST", repo + "/issues", title=title, labels=[label], milestone=milestone, assignees=["owner"])["number"]
        api("POST", f"{repo}/issues/{issue}/comments", body="like #1")
    api("PATCH", repo + "/issues/3", state="closed")
    api("POST", repo + "/contents/note", content=base64.b64encode(b"text").decode(), new_branch="topic")
    assert api("POST", repo + "/pulls", title="Add a note", head="topic", base="main")["number"] == 4
    assert api("GET", f"{repo}/milestones/{milestone}")["closed_issues"] == 1
    assert len(api("GET", "/repos/issues/search?q=leak&labels=bug")) == number
    assert len(api("GET", "/repos/search?sort=updated")["data"]) == number
    assert api("GET", "/users/owner/heatmap") and api("GET", "/users/owner/activities/feeds")
    for page in "issues", "issues/1", "activity":
        assert "Überlauf" in site.http("GET", f"/group1/code/{page}")
    assert "[W]" not in site.run(*GITEA, "doctor", "check", "--run", "check-db-consistency")
