//! Tests of the Kubernetes store, against a real API server and against a mock that can drop responses.

use super::check_store;
use parking_lot::Mutex;
use redoubt_client::{MetadataError, MetadataStore};
use redoubt_conformance::report_skipped;
use redoubt_metadata::{KubernetesStore, ServiceAccount};
use serde_json::{Value, json};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::{fs, thread};

const URL: &str = "kubernetes://default/store";

/// Fills a store to the limit of a Secret.
fn check_size_limit(store: &KubernetesStore) {
    let election = store.compare_and_set("election", None, b"1").expect("set");
    let mut keys = (0..).map(|number| format!("group-{number}"));
    for bytes in [256 << 10, 32 << 10, 4096, 512] {
        let refusal = keys
            .by_ref()
            .take(20)
            .find_map(|key| store.compare_and_set(&key, None, &random_bytes(bytes)).err());
        assert!(refusal.expect("it is full").to_string().contains("at most 1 MiB"));
    }
    store
        .compare_and_set("election", Some(election), &random_bytes(1000))
        .expect("there can still be a failover");
}

fn random_bytes(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    getrandom::fill(&mut noise).expect("random");
    noise
}

#[test]
fn store_works_on_a_real_api_server() {
    if std::env::var("KUBECONFIG").as_deref() != Ok("/mnt/kubeconfig") {
        return report_skipped("a real API server of Kubernetes", "make test-kubernetes has one");
    }
    let folder = tempfile::tempdir().expect("a directory");
    let shell = |script: &str| {
        let status = Command::new("sh").args(["-ec", script]).current_dir(&folder).status();
        assert!(status.expect("sh runs").success(), "{script}");
    };
    let clear = "kubectl delete --ignore-not-found secret,serviceaccount,role,rolebinding store";
    let new_account = "kubectl create serviceaccount store; kubectl create token store >token";
    shell(&format!(
        "{clear}; {new_account}; cp /mnt/ca.crt .
         kubectl create role store --verb get,update --resource secrets --resource-name store"
    ));
    let account =
        ServiceAccount { api_server_address: "10.96.0.1:443".into(), credentials_dir: folder.path().into() };
    let store = KubernetesStore::new(URL, &account).expect("a URL");
    assert!(matches!(store.check_writable(), Err(MetadataError::Denied(_))));
    shell("kubectl create rolebinding store --role store --serviceaccount default:store");
    super::wait_until(|| store.read("a").is_err_and(|error| error.to_string().contains("not found")));
    shell("kubectl create secret generic store; kubectl label secret store kept=yes");
    check_store(&store);

    shell("kubectl delete serviceaccount store");
    super::wait_until(|| matches!(store.read("a"), Err(MetadataError::Denied(_))));
    shell(new_account);
    super::wait_until(|| store.check_writable().is_ok());
    check_size_limit(&store);
    shell(&format!("kubectl get secrets -l kept=yes | grep -q store; {clear}"));
}

/// An injected fault: the next write gets no response.
struct LostResponse {
    is_write_applied: bool,
    /// A callback that runs before the client notices that the response is lost.
    before_timeout: Box<dyn FnOnce() + Send>,
}

struct MockApiServer {
    account: ServiceAccount,
    token: Mutex<&'static str>,
    secret: Mutex<Value>,
    next_lost_response: Mutex<Option<LostResponse>>,
    /// A countdown of the upcoming requests that the mock rejects with HTTP 429 (Too Many Requests). Each rejection
    /// consumes one element of the range.
    rate_limited_requests: Mutex<std::ops::Range<u32>>,
}

impl MockApiServer {
    fn start() -> (Arc<Self>, tempfile::TempDir) {
        let (folder, listener) =
            (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").expect("a port"));
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).expect("a certificate");
        fs::write(folder.path().join("ca.crt"), own.cert.pem()).expect("written");
        fs::write(folder.path().join("token"), "first\n").expect("written");
        let key = own.signing_key.serialize_der().try_into().expect("a key");
        let tls = rustls::ServerConfig::builder_with_provider(redoubt_crypto::tls_provider().into())
            .with_safe_default_protocol_versions()
            .and_then(|tls| tls.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key));
        let api_server_address = listener.local_addr().expect("bound").to_string();
        let model = Arc::new(Self {
            account: ServiceAccount { api_server_address, credentials_dir: folder.path().into() },
            token: Mutex::new("first"),
            secret: Mutex::new(json!({ "metadata": { "resourceVersion": "v" } })),
            next_lost_response: Mutex::default(),
            rate_limited_requests: Mutex::default(),
        });
        let (served, tls) = (model.clone(), Arc::new(tls.expect("valid")));
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (model, tls) =
                    (served.clone(), rustls::ServerConnection::new(tls.clone()).expect("valid"));
                let mut stream = BufReader::new(rustls::StreamOwned::new(tls, socket));
                thread::spawn(move || while model.handle_request(&mut stream).is_ok() {});
            }
        });
        (model, folder)
    }

    fn connect(&self) -> KubernetesStore {
        KubernetesStore::new(URL, &self.account).expect("a URL")
    }

    fn handle_request(&self, stream: &mut BufReader<impl Read + Write>) -> io::Result<()> {
        let head: Vec<_> = stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body =
            vec![0; header("content-length: ").map_or(0, |bytes| bytes.parse().expect("a number"))];
        stream.read_exact(&mut body)?;
        let is_write = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.starts_with("PUT");
        if self.rate_limited_requests.lock().next().is_some() {
            return stream
                .get_mut()
                .write_all(b"HTTP/1.1 429 \r\nretry-after: 1\r\ncontent-length: 0\r\n\r\n");
        }
        let loss = self.next_lost_response.lock().take_if(|_| is_write);
        let status = match header("authorization: Bearer ") == Some(*self.token.lock()) {
            true if is_write && loss.as_ref().is_none_or(|loss| loss.is_write_applied) => {
                self.update(serde_json::from_slice(&body)?)
            }
            true => 200,
            false => 401,
        };
        if let Some(loss) = loss {
            (loss.before_timeout)();
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let body = self.secret.lock().to_string();
        stream.get_mut().write_all(
            format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes(),
        )
    }

    fn update(&self, mut new: Value) -> u16 {
        let (mut secret, version) = (self.secret.lock(), &mut new["metadata"]["resourceVersion"]);
        if *version != secret["metadata"]["resourceVersion"] {
            return 409;
        }
        *version = format!("{:?}", random_bytes(8)).into();
        *secret = new;
        200
    }
}

#[test]
fn store_works_on_the_mock_api_server() {
    let (model, folder) = MockApiServer::start();
    let store = model.connect();
    check_store(&store);
    *model.token.lock() = "second";
    assert!(matches!(store.read("a"), Err(MetadataError::Denied(_))));
    fs::write(folder.path().join("token"), "second").expect("written");
    check_size_limit(&store);
}

#[test]
fn write_with_a_lost_response_determines_its_outcome() {
    let outcome = |is_write_applied, rival_writes| {
        let (model, _folder) = MockApiServer::start();
        let rival = model.connect();
        let before_timeout = Box::new(move || {
            for _ in 0..rival_writes {
                let revision = rival.read("a").expect("read").map(|found| found.revision);
                rival.compare_and_set("a", revision, b"same").expect("set");
            }
        });
        *model.next_lost_response.lock() = Some(LostResponse { is_write_applied, before_timeout });
        model.connect().compare_and_set("a", None, b"same")
    };
    assert_eq!([outcome(true, 0), outcome(false, 0), outcome(true, 31)], [Ok(1), Ok(1), Ok(1)]);
    assert_eq!(outcome(false, 1), Err(MetadataError::Conflict));
    assert_eq!(outcome(true, 32), Err(MetadataError::Failed("it is not known whether a was written".into())));
}

#[test]
fn rate_limited_requests_are_retried() {
    let (model, _folder) = MockApiServer::start();
    *model.rate_limited_requests.lock() = 0..2;
    assert_eq!(model.connect().compare_and_set("a", None, b"value"), Ok(1));
}

#[test]
fn corrupt_secret_is_not_treated_as_an_empty_store() {
    let (model, _folder) = MockApiServer::start();
    let store = model.connect();
    store.compare_and_set("a", None, b"value").expect("set");
    let whole = model.secret.lock()["data"]["records"].as_str().expect("text").to_owned();
    for length in 1..whole.len() {
        model.secret.lock()["data"]["records"] = whole[..length].into();
        assert!(matches!(store.read("a"), Err(MetadataError::Damaged(_))), "{length}");
    }
    for answer in
        [json!([]), json!({ "metadata": {} }), json!({ "metadata": { "resourceVersion": "1" }, "data": 1 })]
    {
        *model.secret.lock() = answer;
        assert!(matches!(store.compare_and_set("a", None, b""), Err(MetadataError::Failed(_))));
    }
    for wrong in ["a", "a/", "/b", "a/b/c", "a/..", "a/b?c", "A/b"] {
        assert!(KubernetesStore::new(&format!("kubernetes://{wrong}"), &model.account).is_err(), "{wrong}");
    }
}
