//! A metadata store in etcd, accessed through the JSON gateway of its version 3 API.

use crate::agent;
use crate::credentials::{EtcdCredentials, SetupError};
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use redoubt_client::{MetadataError, MetadataStore, ValueWithRevision};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const DEFAULT_PORT: u16 = 2379;
/// The request timeout when there is another server to try.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(600);
/// The request timeout when the etcd cluster has no other server to try.
const SINGLE_SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a write when there is another server to try.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The key to which every compare-and-set also writes a random ID. If the response is lost, that ID shows whether the
/// write was applied.
const WRITE_ID_KEY: &str = "receipt";
/// The maximum number of a key's later versions that are searched to find out whether a write was applied, after its
/// response was lost.
const MAX_VERSIONS_TO_SEARCH: usize = 64;
/// The gRPC status codes for a token that has expired, or that predates a change to etcd's users.
const STALE_TOKEN_CODES: [u64; 3] = [UNKNOWN_ERROR_CODE, 3, 16];
const UNKNOWN_ERROR_CODE: u64 = 2;
/// The etcd error messages for which retrying does not help. They are matched by text, because transient errors use the
/// same codes.
const ACCESS_DENIED_MESSAGES: [&str; 3] =
    ["etcdserver: authentication failed", "etcdserver: user name is empty", "etcdserver: permission denied"];

/// A client for one cluster's keys in etcd.
pub struct Etcd {
    servers: Vec<String>,
    prefix: String,
    /// The index of the server that is tried first.
    current_server: AtomicUsize,
    agent: agent::ReloadingAgent,
    scheme: &'static str,
    /// The etcd user and password, as `NAME:PASSWORD`.
    user_and_password: Mutex<Option<String>>,
    reload_credentials: Box<dyn Fn() -> Option<String> + Send + Sync>,
    /// The current login, or `None` before the first one. A login has no token while etcd's authentication is disabled.
    login: Mutex<Option<Login>>,
}

#[derive(Clone)]
struct Login {
    token: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Transport(#[from] ureq::Error),
    #[error("{reason} (HTTP {status})")]
    Rejected { status: u16, code: u64, reason: String },
}

impl CallError {
    fn is_access_denied(&self) -> bool {
        matches!(self, Self::Rejected { reason, .. } if ACCESS_DENIED_MESSAGES.iter().any(|denial| reason.contains(denial)))
    }

    fn may_have_been_applied(&self) -> bool {
        !self.needs_login() || matches!(self, Self::Rejected { code: UNKNOWN_ERROR_CODE, .. })
    }

    fn needs_login(&self) -> bool {
        self.is_access_denied()
            || matches!(self, Self::Rejected { code, .. } if STALE_TOKEN_CODES.contains(code))
    }
}

/// Parses a 64-bit number. The gateway encodes these as strings, and omits fields that are zero.
fn parse_u64(value: &Value) -> u64 {
    value.as_str().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

fn decode_bytes(value: &Value) -> Result<Vec<u8>, MetadataError> {
    BASE64_STANDARD
        .decode(value.as_str().unwrap_or_default())
        .map_err(|error| MetadataError::Damaged(error.to_string()))
}

fn parse_entry(entry: &Value) -> Result<ValueWithRevision, MetadataError> {
    Ok(ValueWithRevision {
        revision: parse_u64(&entry["mod_revision"]),
        value: decode_bytes(&entry["value"])?,
    })
}

impl Etcd {
    /// Creates a client for `etcd://HOST[:PORT],.../NAME`, or `etcds://` for TLS. It sends no request yet.
    ///
    /// # Errors
    /// Fails if the URL is malformed, or `access` is not suitable for it.
    pub fn new(url: &str, access: &EtcdCredentials) -> Result<Self, SetupError> {
        let wrong = || SetupError::Url(url.into());
        let (scheme, rest) = match url.split_once("://") {
            Some(("etcd", rest)) => ("http", rest),
            Some(("etcds", rest)) => ("https", rest),
            _ => return Err(wrong()),
        };
        access.check_user()?;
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
            current_server: AtomicUsize::new(0),
            agent: agent::ReloadingAgent::new(access, scheme == "https")?,
            scheme,
            user_and_password: Mutex::new(access.user.clone()),
            reload_credentials: Box::new(|| None),
            login: Mutex::default(),
        })
    }

    /// Sets a callback that supplies a new `NAME:PASSWORD` to try when etcd denies access.
    #[must_use]
    pub fn with_credential_reload(
        self,
        renewed_user: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self { reload_credentials: Box::new(renewed_user), ..self }
    }

    /// Checks that a write would succeed, by sending one with a condition that is never true. etcd checks quorum,
    /// permissions and quota, and stores nothing.
    ///
    /// # Errors
    /// Fails if a real write would fail.
    pub fn check_writable(&self) -> Result<(), MetadataError> {
        let key = self.encode_key(WRITE_ID_KEY);
        let never = json!({ "key": key, "target": "MOD", "result": "LESS", "mod_revision": "0" });
        self.call_with_retries(
            "kv/txn",
            &json!({ "compare": [never], "success": [{ "request_put": { "key": key } }] }),
        )
        .map(drop)
    }

    /// Returns the servers' addresses, each as `HOST:PORT`.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Sends a request to one server. After a failure, the next call goes to another server.
    fn call_current_server(
        &self,
        method: &str,
        request: &Value,
        timeout: Duration,
    ) -> Result<Value, MetadataError> {
        self.call_noting_doubt(method, request, timeout, &Cell::new(false))
    }

    /// Like [`Etcd::call_current_server`]. Sets `is_in_doubt` if a request has failed and may still have been applied,
    /// even if it was then repeated after a new login.
    fn call_noting_doubt(
        &self,
        method: &str,
        request: &Value,
        timeout: Duration,
        is_in_doubt: &Cell<bool>,
    ) -> Result<Value, MetadataError> {
        let turn = self.current_server.load(Ordering::Relaxed);
        let server = &self.servers[turn % self.servers.len()];
        let post = |login: &Login| {
            self.post(server, method, login.token.as_deref(), request, timeout)
                .inspect_err(|error| is_in_doubt.set(is_in_doubt.get() || error.may_have_been_applied()))
        };
        let post_as = |user: Option<&str>| {
            let login = self.log_in(server, user, timeout)?;
            *self.login.lock() = Some(login.clone());
            post(&login)
        };
        let (user, known) = (self.user_and_password.lock().clone(), self.login.lock().clone());
        let known = known.as_ref().map(post);
        let known =
            known.filter(|answer| user.is_none() || !answer.as_ref().is_err_and(CallError::needs_login));
        let mut answer = known.unwrap_or_else(|| post_as(user.as_deref()));
        if answer.as_ref().is_err_and(CallError::is_access_denied)
            && let Some(renewed) =
                (self.reload_credentials)().filter(|renewed| Some(renewed) != user.as_ref())
        {
            answer = post_as(Some(&renewed)).inspect(|_| *self.user_and_password.lock() = Some(renewed));
        }
        answer.map_err(|error| {
            self.current_server.store(turn + 1, Ordering::Relaxed);
            let text = format!("etcd at {server}: {error}");
            if error.is_access_denied() { MetadataError::Denied(text) } else { MetadataError::Failed(text) }
        })
    }

    fn log_in(&self, server: &str, user: Option<&str>, timeout: Duration) -> Result<Login, CallError> {
        let Some((name, password)) = user.and_then(|user| user.split_once(':')) else {
            return Ok(Login { token: None });
        };
        let request = json!({ "name": name, "password": password });
        // etcd is slow to check a password.
        match self.post(server, "auth/authenticate", None, &request, timeout.max(WRITE_TIMEOUT)) {
            Err(CallError::Rejected { reason, .. }) if reason.contains("authentication is not enabled") => {
                Ok(Login { token: None })
            }
            answer => Ok(Login { token: answer?["token"].as_str().map(str::to_owned) }),
        }
    }

    fn post(
        &self,
        server: &str,
        method: &str,
        token: Option<&str>,
        request: &Value,
        timeout: Duration,
    ) -> Result<Value, CallError> {
        let mut post = self.agent.current_agent().post(format!("{}://{server}/v3/{method}", self.scheme));
        if let Some(token) = token {
            post = post.header("Authorization", token);
        }
        let mut response = post.config().timeout_global(Some(timeout)).build().send(request.to_string())?;
        let (status, body) = (response.status(), response.body_mut().read_to_vec()?);
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_success() && answer["header"].is_object() {
            return Ok(answer);
        }
        let reason = crate::error_message(&answer, &body);
        Err(CallError::Rejected {
            status: status.as_u16(),
            code: answer["code"].as_u64().unwrap_or(0),
            reason,
        })
    }

    /// Sends an idempotent request. It retries the servers in rotation for long enough that a majority can elect a
    /// leader.
    fn call_with_retries(&self, method: &str, request: &Value) -> Result<Value, MetadataError> {
        let attempts = if self.servers.len() > 1 { 3 * self.servers.len() } else { 0 };
        let answer =
            (0..attempts).find_map(|_| self.call_current_server(method, request, REQUEST_TIMEOUT).ok());
        answer.map_or_else(
            || {
                self.call_current_server(
                    method,
                    request,
                    if attempts > 0 { REQUEST_TIMEOUT } else { SINGLE_SERVER_TIMEOUT },
                )
            },
            Ok,
        )
    }

    fn encode_key(&self, key: &str) -> String {
        BASE64_STANDARD.encode(format!("{}{key}", self.prefix))
    }

    /// Reads a key as of a store revision. Revision zero means the latest.
    fn read_at_revision(&self, key: &str, revision: u64) -> Result<Option<ValueWithRevision>, MetadataError> {
        let answer = self.call_with_retries(
            "kv/range",
            &json!({ "key": self.encode_key(key), "revision": revision.to_string() }),
        )?;
        answer["kvs"].get(0).map(parse_entry).transpose()
    }

    /// Checks whether an earlier attempt of this write was applied, after a retry has failed with a conflict. Returns
    /// that attempt's revision if so. The attempt is identified by the random ID that it wrote to [`WRITE_ID_KEY`]. The
    /// written value cannot identify it, because two processes may write the same value.
    fn find_earlier_attempt(&self, key: &str, expected: u64, receipt: &[u8]) -> Result<u64, MetadataError> {
        let mut at = 0;
        for _ in 0..MAX_VERSIONS_TO_SEARCH {
            let Some(ValueWithRevision { revision, .. }) =
                self.read_at_revision(key, at)?.filter(|found| found.revision > expected)
            else {
                return Err(MetadataError::Conflict);
            };
            if self
                .read_at_revision(WRITE_ID_KEY, revision)?
                .is_some_and(|found| found.value == receipt && found.revision == revision)
            {
                return Ok(revision);
            }
            at = revision - 1;
        }
        Err(MetadataError::Failed(format!("it is not known whether {key} was written")))
    }
}

impl MetadataStore for Etcd {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        self.read_at_revision(key, 0)
    }

    fn read_range(&self, keys: &[String]) -> Result<Vec<Option<ValueWithRevision>>, MetadataError> {
        let Some((first, last)) = keys.first().zip(keys.last()) else { return Ok(Vec::new()) };
        let answer = self.call_with_retries(
            "kv/range",
            &json!({ "key": self.encode_key(first), "range_end": self.encode_key(&format!("{last}\0")) }),
        )?;
        let entries = answer["kvs"].as_array().into_iter().flatten();
        let found: HashMap<&str, &Value> =
            entries.filter_map(|entry| Some((entry["key"].as_str()?, entry))).collect();
        keys.iter()
            .map(|key| found.get(self.encode_key(key).as_str()).copied().map(parse_entry).transpose())
            .collect()
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        let receipt = getrandom::u64().map_err(|error| MetadataError::Failed(error.to_string()))?.to_string();
        let put = |key, value: &[u8]| json!({ "request_put": { "key": self.encode_key(key), "value": BASE64_STANDARD.encode(value) } });
        let expected = expected.unwrap_or(0);
        let request = json!({
            "compare": [{ "key": self.encode_key(key), "target": "MOD", "result": "EQUAL", "mod_revision": expected.to_string() }],
            "success": [put(key, value), put(WRITE_ID_KEY, receipt.as_bytes())],
        });
        let patience = if self.servers.len() > 1 { WRITE_TIMEOUT } else { SINGLE_SERVER_TIMEOUT };
        let (begun, mut failures) = (Instant::now(), 0);
        let is_in_doubt = Cell::new(false);
        loop {
            match self.call_noting_doubt("kv/txn", &request, patience, &is_in_doubt) {
                Ok(answer) if answer["succeeded"] == true => {
                    return Ok(parse_u64(&answer["header"]["revision"]));
                }
                Ok(_) if !is_in_doubt.get() => return Err(MetadataError::Conflict),
                Ok(_) => return self.find_earlier_attempt(key, expected, receipt.as_bytes()),
                Err(error)
                    if failures >= 3 * self.servers.len()
                        || failures > 0 && begun.elapsed() > SINGLE_SERVER_TIMEOUT =>
                {
                    return Err(error);
                }
                Err(_) => failures += 1,
            }
            std::thread::park_timeout(RETRY_PAUSE);
        }
    }
}
