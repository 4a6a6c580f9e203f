//! Requests to the Kubernetes API within one namespace, including commands executed in members' pods.

use crate::api::{Cluster, ClusterSpec};
use crate::error::{Error, Result, refuse_if};
use crate::manifests::{
    CLUSTER_LABEL, CONTAINER_NAME, DATA_DIRECTORY, MANAGER_NAME, RECORD_CONFIG_MAP_KEY, REVISION_ANNOTATION,
};
use crate::observe::{container_status, last_lines, startup_failure};
use crate::record::{ClusterRecord, is_within_folder};
use crate::sql;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, ObjectReference, Pod, Secret};
use kube::api::{
    ApiResource, AttachParams, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams,
    Preconditions,
};
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt::Debug;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

const FINALIZER: &str = "redoubt.dev/data";
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(45);
pub const LONG_COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
/// The limit on a command's output. The status of a volume with 13,000 protection groups is well below it.
const MAX_OUTPUT_BYTES: u64 = 64 << 20;

/// A namespaced Kubernetes resource type.
pub trait NamespacedObject:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned
{
}
impl<K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned>
    NamespacedObject for K
{
}

pub struct NamespaceClient {
    pub client: Client,
    pub recorder: Recorder,
    pub name: String,
}

impl NamespaceClient {
    pub fn api<K: NamespacedObject>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.name)
    }

    pub async fn get<K: NamespacedObject>(&self, name: &str) -> Result<Option<K>> {
        Ok(self.api().get_opt(name).await?)
    }

    /// Lists objects from the API server and never from a cache, because each decision must see the effect of the
    /// previous one.
    pub async fn list<K: NamespacedObject>(&self, selector: &str) -> Result<Vec<K>> {
        Ok(self.api().list(&ListParams::default().labels(selector)).await?.items)
    }

    /// Creates or updates an object. Fails if an object of that name exists and does not belong to this cluster.
    pub async fn apply(&self, object: &Value, dry_run: bool) -> Result<DynamicObject> {
        let text = |path| object.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let (name, kind, version) = (text("/metadata/name"), text("/kind"), text("/apiVersion"));
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), &self.name, &resource);
        let is_foreign = |found: DynamicObject| {
            json!(found.labels().get(CLUSTER_LABEL)) != object["metadata"]["labels"][CLUSTER_LABEL]
        };
        refuse_if(
            api.get_opt(name).await?.is_some_and(is_foreign),
            format!("{kind} {name} exists, and is not this cluster's"),
        )?;
        Ok(api
            .patch(
                name,
                &PatchParams { dry_run, ..PatchParams::apply(MANAGER_NAME).force() },
                &Patch::Apply(object),
            )
            .await?)
    }

    pub async fn merge_patch<K: NamespacedObject>(&self, object: &K, patch: Value, dry_run: bool) -> Result {
        let parameters = PatchParams { dry_run, ..PatchParams::default() };
        Ok(self.api::<K>().patch(&object.name_any(), &parameters, &Patch::Merge(patch)).await.map(drop)?)
    }

    pub async fn set_status<K: NamespacedObject>(&self, object: &K, status: Value) -> Result {
        let patch = Patch::Merge(json!({ "status": status }));
        Ok(self
            .api::<K>()
            .patch_status(&object.name_any(), &PatchParams::default(), &patch)
            .await
            .map(drop)?)
    }

    /// Deletes exactly this object, identified by its UID, and not a newer one with the same name.
    pub async fn delete<K: NamespacedObject>(&self, object: &K) -> Result {
        match self.api::<K>().delete(&object.name_any(), &delete_params_for_uid(object)).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => Ok(deleted.map(drop)?),
        }
    }

    pub async fn set_finalizer<K: NamespacedObject>(&self, object: &K, is_wanted: bool) -> Result {
        if has_finalizer(object) == is_wanted {
            return Ok(());
        }
        let others = object.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
        let finalizers = Vec::from_iter(others.chain(is_wanted.then_some(FINALIZER)));
        let metadata = json!({ "finalizers": finalizers, "resourceVersion": object.resource_version() });
        self.merge_patch(object, json!({ "metadata": metadata }), false).await
    }

    /// Returns an entry of a Secret that the spec refers to. Fails if it is missing or empty.
    pub async fn secret_entry(&self, name: &str, key: &str) -> Result<String> {
        let missing = || Error::Refused(format!("there is no Secret {name} with text in its entry {key}"));
        self.optional_secret_entry(name, key).await?.ok_or_else(missing)
    }

    pub async fn optional_secret_entry(&self, name: &str, key: &str) -> Result<Option<String>> {
        let bytes = self.get::<Secret>(name).await?.and_then(|secret| secret.data?.remove(key));
        Ok(bytes.and_then(|bytes| String::from_utf8(bytes.0).ok()).filter(|text| !text.is_empty()))
    }

    /// Reads a cluster's stored record and the resource version of its ConfigMap.
    pub async fn read_cluster_record(
        &self,
        cluster: &str,
    ) -> Result<Option<(ClusterRecord, Option<String>)>> {
        let Some(state) = self.get::<ConfigMap>(&format!("{cluster}-state")).await? else { return Ok(None) };
        let text = state.data.as_ref().and_then(|data| data.get(RECORD_CONFIG_MAP_KEY));
        text.map(|text| Ok((serde_json::from_str(text)?, state.resource_version()))).transpose()
    }

    /// Returns the clusters in this namespace, including retained ones, that read or are about to read from the archive
    /// folder of the cluster `source`.
    pub async fn dependent_clusters(&self, source: &str, folder: &str) -> Result<Vec<(String, ClusterSpec)>> {
        let dependent = |state: ConfigMap| {
            let record: ClusterRecord =
                serde_json::from_str(state.data.as_ref()?.get(RECORD_CONFIG_MAP_KEY)?).ok()?;
            is_within_folder(&record.origin?.1, folder)
                .then_some((state.labels().get(CLUSTER_LABEL)?.clone(), record.spec))
        };
        let mut coming = self.list::<Cluster>("").await?;
        coming.retain(|cluster| cluster.will_read_archive_of_source(source, folder));
        let coming = coming.into_iter().map(|cluster| (cluster.name_any(), cluster.spec));
        Ok(self.list(CLUSTER_LABEL).await?.into_iter().filter_map(dependent).chain(coming).collect())
    }

    pub async fn publish_event(&self, about: &ObjectReference, type_: EventType, reason: &str, note: &str) {
        tracing::info!(parent: None, namespace = self.name, name = about.name, reason, "{note}");
        let event = Event {
            type_,
            reason: reason.into(),
            note: Some(last_lines(note)),
            action: reason.into(),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, about).await {
            tracing::warn!(%error, "an event was not recorded");
        }
    }

    /// Runs a one-off command in a pod, creating the pod if it does not exist. Returns its termination message once it
    /// has succeeded, and an error until then.
    pub async fn run_task(&self, task: &Value) -> Result<String> {
        let name = task["metadata"]["name"].as_str().unwrap_or_default();
        let running = || Error::Waiting(format!("waiting for the pod {name}"));
        let is_own =
            |pod: &Pod| json!(pod.labels().get(CLUSTER_LABEL)) == task["metadata"]["labels"][CLUSTER_LABEL];
        let Some(pod) = self.get::<Pod>(name).await?.filter(is_own) else {
            return self.apply(task, false).await.and(Err(running()));
        };
        let is_same = json!(pod.annotations().get(REVISION_ANNOTATION))
            == task["metadata"]["annotations"][REVISION_ANNOTATION];
        if !is_same || pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Failed") {
            return self.delete(&pod).await.and(Err(running()));
        }
        match container_status(&pod).and_then(|status| status.state.as_ref()?.terminated.as_ref()) {
            Some(end) if end.exit_code == 0 => Ok(end.message.as_deref().unwrap_or_default().trim().into()),
            _ => Err(startup_failure(&pod).map_or_else(running, Error::Refused)),
        }
    }

    /// Runs a `redoubt` command on the data directory in a member's pod.
    pub async fn run_redoubt(&self, pod: &str, words: &str, input: Option<&str>) -> Result<String> {
        self.exec(pod, &redoubt_command(words), input, COMMAND_TIMEOUT).await
    }

    /// Runs an SQL script on the writer as the superuser.
    pub async fn run_psql(&self, pod: &str, script: &str) -> Result<String> {
        let options = format!("PGOPTIONS={}", sql::SESSION_OPTIONS);
        self.exec(
            pod,
            &["env", &options, "psql", "-XqAt", "-vON_ERROR_STOP=1", "postgres"],
            Some(script),
            COMMAND_TIMEOUT,
        )
        .await
    }

    /// Runs a command in a pod and returns its output. A failure that the command itself reports is `Refused`, and one
    /// that may be transient is `Waiting`.
    pub async fn exec(
        &self,
        pod: &str,
        command: &[&str],
        input: Option<&str>,
        limit: Duration,
    ) -> Result<String> {
        let unanswered = |why: String| Error::Waiting(format!("{pod} did not answer: {why}"));
        let run = async {
            let parameters = AttachParams::default().container(CONTAINER_NAME).stdin(input.is_some());
            let started = self.api::<Pod>().exec(pod, command.to_vec(), &parameters).await;
            let mut process = started.map_err(|error| unanswered(error.to_string()))?;
            let (stdin, status) = (process.stdin(), process.take_status().expect("it is taken once"));
            let write = async {
                if let (Some(mut stdin), Some(input)) = (stdin, input) {
                    let _the_status_tells =
                        stdin.write_all(input.as_bytes()).await.and(stdin.shutdown().await);
                }
            };
            let ((), output, errors, status) =
                tokio::join!(write, read_output(process.stdout()), read_output(process.stderr()), status);
            let status = json!(status);
            let said = if errors.is_empty() {
                status["message"].to_string()
            } else {
                last_lines(&format!("{output}{errors}"))
            };
            match status["details"]["causes"][0]["message"].as_str() {
                _ if status["status"] == "Success" => Ok(output),
                // Exit code 3 is psql's code for an error in its script.
                Some("1" | "3") => Err(Error::Refused(said)),
                _ => Err(unanswered(said)),
            }
        };
        tokio::time::timeout(limit, run).await.map_err(|elapsed| unanswered(elapsed.to_string()))?
    }
}

/// Builds a `redoubt` command line from space-separated words. No argument may contain a space.
pub fn redoubt_command(words: &str) -> Vec<&str> {
    ["redoubt", "--detailed-exit-codes"]
        .into_iter()
        .chain(words.split(' '))
        .chain(["-D", DATA_DIRECTORY])
        .collect()
}

/// Like `redoubt_command`, but takes a file lock, for a command that may outlive the operator. While it runs, another
/// attempt fails with `Waiting`.
pub fn exclusive_command<'a>(lock_file: &'a str, words: &'a str) -> Vec<&'a str> {
    [vec!["flock", "--nonblock", "--conflict-exit-code=10", lock_file], redoubt_command(words)].concat()
}

pub fn has_finalizer(object: &impl ResourceExt) -> bool {
    object.finalizers().iter().any(|name| name == FINALIZER)
}

pub fn delete_params_for_uid(object: &impl ResourceExt) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions { uid: object.uid(), resource_version: None })
}

async fn read_output(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        let _the_status_tells = stream.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into()
}
