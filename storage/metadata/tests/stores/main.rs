//! Tests of the guarantees that every metadata store provides.

mod kubernetes;

use redoubt_client::{MemoryMetadata, MetadataError, MetadataStore, ValueWithRevision};
use redoubt_conformance::{etcd_path, unused_port};
use redoubt_embedded::SharedFileMetadata;
use redoubt_metadata::{Etcd, EtcdCredentials, SetupError};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

fn connect(url: &str) -> Result<Etcd, SetupError> {
    Etcd::new(url, &EtcdCredentials::default())
}

fn check_store(store: &dyn MetadataStore) {
    assert_eq!(store.read("a"), Ok(None));
    assert_eq!(store.compare_and_set("a", Some(1), b""), Err(MetadataError::Conflict));
    let mut revision = None;
    for value in [vec![0, 255], vec![], vec![0]] {
        let next = store.compare_and_set("a", revision, &value).expect("set");
        assert_eq!(store.compare_and_set("a", revision, b"late"), Err(MetadataError::Conflict));
        assert_eq!(store.read("a"), Ok(Some(ValueWithRevision { revision: next, value })));
        assert!(revision.replace(next) < Some(next));
    }
    let read = || store.read("a").expect("read").expect("there");
    let count =
        |seen: ValueWithRevision| store.compare_and_set("a", Some(seen.revision), &[seen.value[0] + 1]);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..10).for_each(|_| while count(read()) == Err(MetadataError::Conflict) {}));
        }
    });
    assert_eq!((read().value, store.read("ab")), (vec![40], Ok(None)));
    store.compare_and_set("ac", None, b"last").expect("set");
    let keys = ["a", "ab", "ac"].map(String::from);
    assert_eq!(store.read_range(&keys), keys.iter().map(|key| store.read(key)).collect());
}

#[test]
fn memory_and_file_stores_work() {
    check_store(&MemoryMetadata::default());
    check_store(&SharedFileMetadata::open(tempfile::tempdir().expect("a directory").path()).expect("opened"));
}

struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn wait_until(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(120));
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

#[test]
fn store_works_on_a_real_etcd() {
    let (home, port) = (tempfile::tempdir().expect("a directory"), unused_port());
    let clients = format!("http://127.0.0.1:{port}");
    let mut command = Command::new(etcd_path());
    command.args([
        "--listen-client-urls",
        &clients,
        "--advertise-client-urls",
        &clients,
        "--listen-peer-urls",
        "http://127.0.0.1:0",
    ]);
    let _server = ChildGuard(
        command.current_dir(&home).stderr(std::process::Stdio::null()).spawn().expect("etcd starts"),
    );
    let store = connect(&format!("etcd://127.0.0.1:{port}")).expect("a URL");
    wait_until(|| store.read("a").is_ok());
    check_store(&store);

    // A conflict is reported without reading old revisions, which etcd may have compacted.
    let revision = store.compare_and_set("newest", None, b"").expect("set");
    let compaction = format!(r#"{{"revision": "{revision}", "physical": true}}"#);
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    agent.post(format!("{clients}/v3/kv/compaction")).send(compaction).expect("compacted");
    let access = EtcdCredentials { user: Some("root:secret".into()), ..EtcdCredentials::default() };
    let with_password = Etcd::new(&format!("etcd://127.0.0.1:{port}"), &access).expect("a URL");
    assert_eq!(with_password.compare_and_set("a", None, b""), Err(MetadataError::Conflict));

    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let other = format!("etcd://{},127.0.0.1:{port}/other", silent.local_addr().expect("bound"));
    assert_eq!(connect(&other).expect("a URL").read("a"), Ok(None));
}

#[test]
fn etcd_urls_are_parsed() {
    let check = |url, expect: Option<&str>| {
        assert_eq!(connect(url).ok().map(|etcd| etcd.servers().join(" ")).as_deref(), expect, "{url}")
    };
    check("etcd://a,b:1,[fd00::1]/x", Some("a:2379 b:1 [fd00::1]:2379"));
    for wrong in
        ["https://a", "etcd://", "etcd://a,", "etcd://a:x", "etcd://u@a", "etcd://a/", "etcd://a/x/y"]
    {
        check(wrong, None);
    }
}
