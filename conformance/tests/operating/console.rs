//! Tests the console's access checks and API responses. `make test-console` tests its pages.

mod backups;
mod branches;
mod history;
mod incidents;
mod pages;

use super::*;
use serde_json::json;

struct Console {
    server: Server,
    url: String,
}

impl Console {
    fn start() -> Console {
        let address = format!("127.0.0.1:{}", unused_port());
        let server = start(&[&format!("redoubt.console_address={address}")]);
        server.psql("CREATE ROLE ann LOGIN PASSWORD 'right'; CREATE ROLE late LOGIN PASSWORD 'right' VALID UNTIL '2001-01-01'");
        set_hba_rules(
            &server,
            "host ann all all reject\nhost template1 all all token\nhost all all all scram-sha-256",
        );
        Console { server, url: format!("http://{address}") }
    }

    fn request(&self, ticket: &Value, body: Value) -> Result<Value, String> {
        let (origin, bearer) = (
            format!("Origin: {}", self.url),
            format!("Authorization: Bearer {}", ticket.as_str().unwrap_or("none")),
        );
        curl(&format!("{}/api", self.url), &["-H", &origin, "-H", &bearer, "-d", &body.to_string()])
    }

    fn log_in(&self, user: &str, password: &str, database: &str) -> Result<Value, String> {
        self.request(
            &Value::Null,
            json!({ "ask": "log_in", "user": user, "password": password, "database": database }),
        )
    }
}

#[test]
fn other_origins_and_wrong_logins_are_rejected() {
    let console = Console::start();
    assert_contains(&curl(&console.url, &["-i"]).unwrap().to_string(), "default-src 'self'");
    assert_contains(
        &curl(&console.url, &["-H", "Host: other.example"]).unwrap_err(),
        "403 without https, Host",
    );
    for origin in ["Origin:", "Origin: null", "Origin: http://127.0.0.1"] {
        assert_contains(
            &curl(&format!("{}/api", console.url), &["-H", origin, "-d", "{}"]).unwrap_err(),
            "403 Origin",
        );
    }
    let about = |ticket: &Value| console.request(ticket, json!({ "ask": "about" }));
    assert_contains(&about(&Value::Null).unwrap_err(), "401");
    for (user, password) in [("ann", "wrong"), ("late", "right"), ("nobody", "")] {
        assert_contains(
            &console.log_in(user, password, "postgres").unwrap_err(),
            "401 password authentication failed",
        );
    }
    assert_contains(&console.log_in("ann", "right", "").unwrap_err(), "pg_hba.conf rejects");
    assert_contains(&console.log_in("ann", &"x".repeat(9000), "postgres").unwrap_err(), "413");
    assert_contains(&console.log_in("ann", "right", "template1\0").unwrap_err(), "invalid name");
    let by_token = console.log_in("ann", &run_ctl(&console.server, "token ann"), "template1").unwrap();
    console.request(&by_token, json!({ "ask": "log_out" })).unwrap();
    assert_contains(&about(&by_token).unwrap_err(), "401");

    let ann = console.log_in("ann", "right", "postgres").unwrap();
    let elsewhere = json!({ "ask": "sizes", "database": "template1" });
    assert_contains(&console.request(&ann, elsewhere).unwrap_err(), "different authentication method");
    console.server.psql("ALTER ROLE ann NOLOGIN");
    assert_contains(&about(&ann).unwrap_err(), "not permitted to log in");
}

#[test]
fn the_console_shows_a_role_only_what_its_privileges_allow() {
    let console = Console::start();
    let [root, ann] = ["postgres", "ann"].map(|user| console.log_in(user, "right", "postgres").unwrap());
    let mut sleeper = spawn_psql(&console.server, "SELECT pg_sleep(600) AS private");
    for question in [json!({ "ask": "load", "window_s": 600 }), json!({ "ask": "sessions" })] {
        let shows =
            |ticket| console.request(ticket, question.clone()).unwrap().to_string().contains("private");
        wait(|| shows(&root));
        assert!(!shows(&ann));
    }
    assert_contains(&console.request(&ann, json!({ "ask": "status" })).unwrap_err(), "403");
    console.server.psql("GRANT pg_monitor TO ann");
    assert_eq!(console.request(&ann, json!({ "ask": "status" })).unwrap()["mode"], "embedded");
    let session = &console.request(&root, json!({ "ask": "sessions" })).unwrap()[0];
    let formatted = console.request(&root, json!({ "ask": "format", "query": session["query"] }));
    assert_eq!(formatted.unwrap(), "SELECT\n  pg_sleep(600) AS private");
    let cancel = json!({ "ask": "cancel", "pid": session["pid"], "query_start": session["query_start"] });
    for question in
        [cancel.clone(), json!({ "ask": "failover", "to": 2 }), json!({ "ask": "snapshot", "name": "s" })]
    {
        assert_contains(&console.request(&ann, question).unwrap_err(), "403 must be a superuser");
    }
    console.request(&root, cancel).unwrap();
    assert!(!sleeper.wait().expect("it ends").success());
}

#[test]
fn a_login_ends_when_its_credentials_become_invalid() {
    let console = Console::start();
    let about = |ticket: &Value| console.request(ticket, json!({ "ask": "about" }));
    let by_token = || console.log_in("ann", &run_ctl(&console.server, "token ann"), "template1");
    for (change, ends_token_login) in [
        ("ALTER ROLE ann PASSWORD 'other'", false),
        ("ALTER ROLE ann PASSWORD NULL", false),
        ("ALTER ROLE ann VALID UNTIL '2001-01-01'", true),
        ("DROP ROLE ann; CREATE ROLE ann LOGIN PASSWORD 'right'", true),
    ] {
        let tickets = [console.log_in("ann", "right", "postgres").unwrap(), by_token().unwrap()];
        console.server.psql("ALTER ROLE ann CREATEDB");
        assert!(tickets.iter().all(|ticket| about(ticket).is_ok()));
        console.server.psql(change);
        assert_contains(&about(&tickets[0]).expect_err(change), "401");
        assert_eq!(about(&tickets[1]).is_err(), ends_token_login, "{change}");
        console.server.psql("ALTER ROLE ann PASSWORD 'right' VALID UNTIL 'infinity'");
    }
    let revoked = by_token().unwrap();
    run_ctl(&console.server, "token --revoke-all");
    about(&by_token().unwrap()).unwrap();
    assert_contains(&about(&revoked).unwrap_err(), "401");
    console.server.psql("ALTER ROLE ann VALID UNTIL '2001-01-01'");
    assert_contains(&by_token().unwrap_err(), "VALID UNTIL has passed");
}
