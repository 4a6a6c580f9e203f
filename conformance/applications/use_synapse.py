"""Synapse (psycopg2, REPEATABLE READ): accounts, rooms, messages, sync, search, and all background updates of its schema."""
import json

PACKAGES = "matrix-synapse==1.163.2 psycopg2-binary==2.9.13"
DATABASE_OPTIONS = "ENCODING UTF8 LOCALE 'C' TEMPLATE template0"
SYNAPSE = ["synapse_homeserver", "--config-path", "homeserver.yaml"]


def set_up(site):
    unlimited = dict(per_second=1000, burst_count=1000)
    settings = dict(
        server_name="localhost",
        report_stats=False,
        trusted_key_servers=[],
        federation_domain_whitelist=[],
        listeners=[dict(port=site.port, bind_addresses=["127.0.0.1"], type="http", resources=[dict(names=["client"])])],
        database=dict(name="psycopg2", args=dict(host="127.0.0.1", port=site.database_port, user=site.name, dbname=site.name)),
        enable_registration=True,
        enable_registration_without_verification=True,
        bcrypt_rounds=4,
        rc_message=unlimited,
        background_updates=dict(sleep_enabled=False),
    )
    (site.dir / "homeserver.yaml").write_text(json.dumps(settings))
    site.run(*SYNAPSE, "--generate-keys")


def start(site):
    site.serve("/health", *SYNAPSE)
    site.wait(lambda: site.sql("SELECT count(*) FROM background_updates") == "0")


def use(site, number):
    def api(user, method, path, /, **body):
        site.headers = {"Authorization": "Bearer " + user["access_token"]} if user else {}
        return site.http(method, "/_matrix/client/v3/" + path, None if method == "GET" else body)

    def log_in(name):
        if number == 1:
            api(None, "POST", "register", username=name, password="test-password", auth={"type": "m.login.dummy"})
        return api(None, "POST", "login", type="m.login.password", user=name, password="test-password")

    host, guest = log_in("host"), log_in("guest")
    room = "rooms/" + api(host, "POST", "createRoom", name="Lobby", invite=[guest["user_id"]])["room_id"]
    api(guest, "POST", room + "/join")
    texts = ["running rivers", "still lakes", "a river to forget"]
    sent = [api(host, "PUT", f"{room}/send/m.room.message/{n}", msgtype="m.text", body=text)["event_id"] for n, text in enumerate(texts)]
    thread = {"m.relates_to": {"rel_type": "m.thread", "event_id": sent[0]}}
    api(guest, "PUT", room + "/send/m.room.message/0", msgtype="m.text", body="yes", **thread)
    api(host, "PUT", f"{room}/redact/{sent[2]}/3")
    api(guest, "POST", f"{room}/receipt/m.read/{sent[1]}")
    events = api(guest, "GET", room + "/messages?dir=f&limit=50")["chunk"]
    assert [event["content"]["body"] for event in events if "body" in event["content"]] == [*texts[:2], "yes"]
    assert len(api(guest, "GET", "sync")["rooms"]["join"]) == number
    found = api(guest, "POST", "search", search_categories={"room_events": {"search_term": "run river"}})
    assert found["search_categories"]["room_events"]["count"] == number
    site.wait(lambda: api(guest, "POST", "user_directory/search", search_term="hos")["results"])
    api(host, "POST", "keys/upload", one_time_keys={"curve25519:1": "key"})
    claimed = api(guest, "POST", "keys/claim", one_time_keys={host["user_id"]: {host["device_id"]: "curve25519"}})
    assert claimed["one_time_keys"][host["user_id"]]
    api(host, "POST", "logout")
