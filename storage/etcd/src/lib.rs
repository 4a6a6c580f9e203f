//! The metadata store of a cluster on several machines: etcd, through the JSON gateway of its version 3 API.
//!
//! Every call blocks. Reads are linearizable.

use base64::prelude::{BASE64_STANDARD, Engine};
use redoubt_client::{MetadataError, MetadataStore, Revised};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const DEFAULT_PORT: u16 = 2379;
/// How long one server is waited for when another can be asked instead,
const PATIENCE: Duration = Duration::from_millis(600);
/// and when it cannot.
const LAST_PATIENCE: Duration = Duration::from_secs(5);

/// The keys of one cluster.
pub struct Etcd {
    servers: Vec<String>,
    prefix: String,
    /// Which server is asked first.
    turn: AtomicUsize,
    agent: ureq::Agent,
}

/// Keys under a lease are deleted when it is not kept alive.
#[derive(Clone, Copy, Debug)]
pub struct Lease(u64);

/// The gateway writes numbers of 64 bits as strings, and leaves out what is zero.
fn number(value: &Value) -> u64 {
    value.as_str().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

fn bytes(value: &Value) -> Result<Vec<u8>, MetadataError> {
    BASE64_STANDARD
        .decode(value.as_str().unwrap_or_default())
        .map_err(|error| MetadataError::Damaged(error.to_string()))
}

impl Etcd {
    /// `etcd://HOST[:PORT],.../NAME`. Nothing is asked yet.
    ///
    /// # Errors
    /// When that is not the URL's form.
    pub fn new(url: &str) -> Result<Self, String> {
        let wrong = || format!("\"{url}\" is not of the form etcd://HOST[:PORT],...[/NAME]");
        let rest = url.strip_prefix("etcd://").ok_or_else(wrong)?;
        let (hosts, name) = rest.split_once('/').unwrap_or((rest, "main"));
        let server = |host: &str| {
            let host: ureq::http::uri::Authority = host.parse().ok().filter(|_| !host.contains('@'))?;
            let port = if host.as_str() == host.host() { DEFAULT_PORT } else { host.port_u16()? };
            Some(format!("{}:{port}", host.host()))
        };
        let servers: Option<_> = hosts.split(',').map(server).collect();
        Ok(Self {
            servers: servers.filter(|_| !name.is_empty() && !name.contains('/')).ok_or_else(wrong)?,
            prefix: format!("/redoubt/{name}/"),
            turn: AtomicUsize::new(0),
            agent: ureq::Agent::config_builder().proxy(None).max_redirects(0).build().into(),
        })
    }

    /// Each as `HOST:PORT`.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Asks one server. After a failure the next call goes to another.
    fn call_once(&self, method: &str, request: &Value, patience: Duration) -> Result<Value, MetadataError> {
        let turn = self.turn.load(Ordering::Relaxed);
        let server = &self.servers[turn % self.servers.len()];
        let ask = || -> Result<Value, Box<dyn std::error::Error>> {
            let post = self
                .agent
                .post(format!("http://{server}/v3/{method}"))
                .config()
                .timeout_global(Some(patience));
            let mut answer: Value =
                serde_json::from_slice(&post.build().send(request.to_string())?.body_mut().read_to_vec()?)?;
            // The answers of a stream are wrapped.
            let answer = answer.get_mut("result").map(Value::take).unwrap_or(answer);
            if answer["header"].is_object() { Ok(answer) } else { Err(answer.to_string().into()) }
        };
        ask().map_err(|error| {
            self.turn.store(turn + 1, Ordering::Relaxed);
            MetadataError::Failed(format!("etcd at {server}: {error}"))
        })
    }

    /// For what may be done twice. Goes round until a majority has had time to choose a leader.
    fn call(&self, method: &str, request: &Value) -> Result<Value, MetadataError> {
        let attempts = if self.servers.len() > 1 { 3 * self.servers.len() } else { 0 };
        let answer = (0..attempts).find_map(|_| self.call_once(method, request, PATIENCE).ok());
        answer.map_or_else(
            || self.call_once(method, request, if attempts > 0 { PATIENCE } else { LAST_PATIENCE }),
            Ok,
        )
    }

    fn key(&self, key: &str) -> String {
        BASE64_STANDARD.encode(format!("{}{key}", self.prefix))
    }

    fn range(&self, request: &Value) -> Result<BTreeMap<String, Revised>, MetadataError> {
        let entry = |entry: &Value| {
            let key =
                String::from_utf8_lossy(bytes(&entry["key"])?.get(self.prefix.len()..).unwrap_or_default())
                    .into_owned();
            Ok((key, Revised { revision: number(&entry["mod_revision"]), value: bytes(&entry["value"])? }))
        };
        self.call("kv/range", request)?["kvs"].as_array().into_iter().flatten().map(entry).collect()
    }

    /// The keys that begin with `folder/`, all as of one moment.
    ///
    /// # Errors
    /// Here and below: when no server answers.
    pub fn list(&self, folder: &str) -> Result<BTreeMap<String, Revised>, MetadataError> {
        // `0` follows `/`.
        self.range(
            &json!({ "key": self.key(&format!("{folder}/")), "range_end": self.key(&format!("{folder}0")) }),
        )
    }

    /// etcd counts whole seconds, and grants no less than two with its default election timeout.
    pub fn grant(&self, time: Duration) -> Result<Lease, MetadataError> {
        Ok(Lease(number(
            &self.call("lease/grant", &json!({ "TTL": time.as_secs_f64().ceil() as u64 }))?["ID"],
        )))
    }

    /// Returns whether the lease still runs.
    pub fn keep_alive(&self, lease: Lease) -> Result<bool, MetadataError> {
        Ok(number(&self.call("lease/keepalive", &json!({ "ID": lease.0.to_string() }))?["TTL"]) > 0)
    }

    /// Ends a lease now.
    pub fn revoke(&self, lease: Lease) -> Result<(), MetadataError> {
        self.call_once("lease/revoke", &json!({ "ID": lease.0.to_string() }), PATIENCE).map(drop)
    }

    /// Sets a key for as long as a lease runs.
    pub fn put(&self, key: &str, value: &[u8], lease: Lease) -> Result<(), MetadataError> {
        let request = json!({ "key": self.key(key), "value": BASE64_STANDARD.encode(value), "lease": lease.0.to_string() });
        self.call("kv/put", &request).map(drop)
    }
}

impl MetadataStore for Etcd {
    fn read(&self, key: &str) -> Result<Option<Revised>, MetadataError> {
        Ok(self.range(&json!({ "key": self.key(key) }))?.remove(key))
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        let (key, revision) = (self.key(key), expected.unwrap_or(0).to_string());
        let request = json!({
            "compare": [{ "key": key, "target": "MOD", "result": "EQUAL", "mod_revision": revision }],
            "success": [{ "request_put": { "key": key, "value": BASE64_STANDARD.encode(value) } }],
        });
        // Not repeated: a second attempt would take the success of the first for a conflict.
        let answer = self.call_once("kv/txn", &request, LAST_PATIENCE)?;
        if answer["succeeded"] == true {
            Ok(number(&answer["header"]["revision"]))
        } else {
            Err(MetadataError::Conflict)
        }
    }
}
