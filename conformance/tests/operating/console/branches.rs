//! Tests the answers and the buttons of the page Branches.

use super::*;

#[test]
fn a_manager_creates_resets_and_drops_a_branch() {
    let console = Console::start_archived(&scratch_dir("branches").join("data"), "archive");
    console.server.psql("CREATE USER ci IN ROLE pg_manage_branches; CREATE USER dev");
    console.server.psql("CREATE TABLE t AS SELECT 'secret' AS v; ALTER TABLE t OWNER TO ci");
    let on_branch =
        |sql: &str| combined_output(console.server.psql_command().args(["-U", "ci@b", "-Atqc", sql]));
    let create = json!({ "ask": "create_branch", "name": "b", "expires": "1 day", "init": "UPDATE t SET v = 'masked'" });
    assert_contains(&console.request_as("dev", create.clone())["error"].to_string(), "403");
    let created = console.request_as("ci", create);
    assert!(created["lsn"].is_string(), "{created}");

    let listed = console.request_as("ci", json!({ "ask": "branches" }));
    assert_eq!((&listed["may_manage"], &listed["branches"][0]["name"]), (&json!(true), &json!("b")));
    assert!(listed["branches"][0]["expires_s"].is_number(), "{listed}");
    assert_eq!(console.request_as("dev", json!({ "ask": "branches" }))["branches"], json!([]));

    on_branch("DELETE FROM t");
    console.request_as("ci", json!({ "ask": "reset_branch", "name": "b", "to_start": true }));
    assert_eq!(on_branch("TABLE t").trim(), "masked");
    console.request_as("ci", json!({ "ask": "drop_branch", "name": "b" }));
    assert_contains(&on_branch("TABLE t"), "branch \"b\" does not exist");

    let lsn = console.server.psql("SELECT pg_current_wal_lsn()");
    console.server.psql("UPDATE t SET v = 'later'");
    console.request_as("postgres", json!({ "ask": "create_branch", "name": "b", "lsn": lsn }));
    assert_eq!(on_branch("TABLE t").trim(), "secret");
}

#[test]
fn a_branch_does_not_inherit_the_history() {
    let parent = Console::start_archived(&scratch_dir("branches").join("data"), "archive");
    let has_event = |console: &Console| {
        console.request_as("postgres", json!({ "ask": "events" })).to_string().contains("only-on-the-parent")
    };
    parent.server.psql("SELECT redoubt_snapshot('only-on-the-parent')");
    wait(|| has_event(&parent));
    // A restart makes sure that the event is in the volume.
    let dir = parent.server.dir.clone();
    assert_eq!(parent.server.stop(), Some(0));
    let parent = Console::start_archived(&dir, "archive");
    assert!(has_event(&parent));
    parent.server.psql("SELECT redoubt_create_branch('b')");
    assert_eq!(parent.server.stop(), Some(0));

    // A branch has no console, so its directory is started as an ordinary server.
    let folders = std::fs::read_dir(dir.join("branches")).expect("listed").flatten();
    let data = folders.map(|folder| folder.path().join("data")).find(|data| data.exists()).expect("a branch");
    let address = format!("127.0.0.1:{}", unused_port());
    let options = [&format!("-credoubt.console_address={address}"), "-cunix_socket_directories="];
    let branch = Console {
        server: Server::start_with(&data, unused_port(), &options),
        url: format!("http://{address}"),
    };
    assert_contains(
        &branch.request_as("postgres", json!({ "ask": "events" })).to_string(),
        "started as the writer",
    );
    assert!(!has_event(&branch));
}
