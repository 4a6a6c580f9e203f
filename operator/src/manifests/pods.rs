//! Builds the pods of members and of tasks. A task runs one command until it succeeds.

use super::{
    CAUGHT_UP_GATE, CONTAINER_NAME, DATA_DIRECTORY, FORMATS_ANNOTATION, KEYS_FOLDER, Manifests,
    ORIGIN_ANNOTATION, REVISION_ANNOTATION, TLS_FOLDER, TOPOLOGY_ZONE_LABEL,
};
use crate::api::{Archive, Import};
use crate::config;
use crate::decide::MemberKind;
use crate::quantity::min_quantity;
use crate::record::digest;
use crate::sql::percent_encode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The ID of the user and group `redoubt` in the image.
const USER_ID: u32 = 999;
/// How many seconds the sessions of a stopping instance get to end between transactions.
const DRAIN_SECONDS: u32 = 30;
/// The termination grace period of an instance, which covers a switchover, draining the sessions and the shutdown.
const INSTANCE_GRACE_SECONDS: u32 = DRAIN_SECONDS + 60;
/// The resources of the pod of a one-off task, as (resource name, request, limit). The limit is enough for every task
/// except an import.
const TASK_RESOURCES: [(&str, &str, &str); 2] = [("cpu", "50m", "500m"), ("memory", "128Mi", "512Mi")];

/// A pod spec under construction, with its single container.
struct PodSpec {
    pod_json: Value,
    container: Value,
}

impl Manifests<'_> {
    /// Returns the annotations of an up-to-date pod. A pod that lacks one of them is replaced. Finishing a restore only
    /// removes an annotation, so it restarts no pods.
    pub fn annotations(&self, kind: MemberKind) -> BTreeMap<&'static str, String> {
        let spec = if kind == MemberKind::Node { self.node_pod(0) } else { self.instance_pod().finish() };
        let credentials = if kind == MemberKind::Node { "" } else { &self.record.credentials_digest };
        let revision = digest(format!("{spec} {} {credentials}", self.record.progress.restarts));
        let mut annotations = BTreeMap::from([
            (REVISION_ANNOTATION, revision),
            (FORMATS_ANNOTATION, self.record.formats.clone()),
        ]);
        let origin = self.restore_container().filter(|_| kind == MemberKind::Instance);
        annotations.extend(origin.map(|origin| (ORIGIN_ANNOTATION, digest(origin.finish().to_string()))));
        annotations
    }

    /// Returns a one-off pod that verifies that the server image can be pulled and run, and reports the image's data
    /// formats.
    pub fn image_check_task(&self) -> Value {
        let script = "redoubt formats --all >/dev/termination-log";
        self.task_pod("image", self.base_pod(MemberKind::Instance, &["sh", "-c", script]))
    }

    pub fn init_task(&self) -> Value {
        const CONFIG_FOLDER: &str = "/etc/redoubt/config";
        let mut pod = self.base_pod(
            MemberKind::Instance,
            &["redoubt", "cluster", "init", "--if-missing", "--config", CONFIG_FOLDER],
        );
        pod.add_option("metadata", Some(self.metadata_url()));
        pod.add_option("copies", Some(self.record.spec.copies));
        pod.add_option(
            "postgres-version",
            self.record.spec.postgres_version.filter(|_| self.record.origin.is_none()),
        );
        pod.mount(
            "config",
            CONFIG_FOLDER,
            json!({ "configMap": { "name": self.cluster.child_name("state") } }),
        );
        // Corrected files change the digest, so the task is replaced without waiting for the failed one's back-off.
        pod.add_env_var(
            "CONFIGURATION_DIGEST",
            json!({ "value": digest(config::config_files(self.record).to_string()) }),
        );
        self.grant_cluster_access(&mut pod);
        self.task_pod("init", pod)
    }

    pub fn import_task(&self, import: &Import, writer: IpAddr, is_cutover: bool) -> Value {
        let mut pod = self.base_pod(MemberKind::Instance, &["redoubt", "import", "$(SOURCE_URI)"]);
        let from = |name: &str, key| json!({ "valueFrom": { "secretKeyRef": { "name": name, "key": key } } });
        pod.add_env_var("SOURCE_URI", from(&import.uri_secret, "uri"));
        pod.add_env_var("REDOUBT_TARGET_PASSWORD", from(&self.cluster.child_name("superuser"), "password"));
        pod.add_option(
            "target",
            Some(format!(
                "postgres://postgres@{}/{}",
                SocketAddr::new(writer, 5432),
                percent_encode(&import.database)
            )),
        );
        import.exclude.iter().for_each(|object| pod.add_option("exclude", Some(object)));
        pod.add_arguments(is_cutover.then_some("--cutover"));
        self.task_pod(if is_cutover { "cutover" } else { "import" }, pod)
    }

    pub fn destroy_archive_task(&self) -> Option<Value> {
        let archive = self.record.spec.archive.as_ref()?;
        Some(self.cleanup_task(
            "destroy-archive",
            &["backup", "destroy"],
            archive,
            &self.record.archive_folder,
        ))
    }

    pub fn release_source_snapshot_task(&self) -> Option<Value> {
        let (archive, folder) = self.record.origin.as_ref()?;
        let name = self.record.progress.origin_snapshot.as_deref()?;
        // Before release 0.6.0, `backup release` takes no name argument.
        let [command, action] =
            if self.record.spec.is_clone_on_demand() { ["backup", "release"] } else { ["snapshot", "drop"] };
        Some(self.cleanup_task("release-origin", &[command, action, name], archive, folder))
    }

    pub(super) fn node_pod(&self, zone: usize) -> Value {
        let mut node = self.member_pod(MemberKind::Node, &["node", "-D", DATA_DIRECTORY]);
        node.add_option("zone", self.record.spec.zone_letters().get(zone));
        node.add_arguments(["-credoubt.metrics_address=0.0.0.0:9187"]);
        node.container["ports"] = json!([{ "name": "metrics", "containerPort": 9187 }]);
        node.pod_json["readinessGates"] = json!([{ "conditionType": CAUGHT_UP_GATE }]);
        if let Some(name) = self.record.zones.get(zone) {
            node.pod_json["nodeSelector"][TOPOLOGY_ZONE_LABEL] = json!(name);
        }
        node.finish()
    }

    pub(super) fn instance_pod_with_restore_container(&self) -> Value {
        let mut pod = self.instance_pod().finish();
        if let Some(mut first) = self.restore_container() {
            first.container["name"] = json!("origin");
            pod["initContainers"] = json!([first.container]);
            first.pod_json["volumes"]
                .as_array()
                .into_iter()
                .flatten()
                .for_each(|volume| push_unique(&mut pod["volumes"], volume.clone()));
        }
        pod
    }

    fn instance_pod(&self) -> PodSpec {
        let spec = &self.record.spec;
        let mut instance = self.member_pod(MemberKind::Instance, &["start", "-D", DATA_DIRECTORY]);
        instance.add_arguments(["-clisten_addresses=*", "-credoubt.metrics_address=0.0.0.0:9187"]);
        let ports = [("writer", 5432), ("readers", 5433), ("metrics", 9187)];
        instance.container["ports"] =
            json!(ports.map(|(name, port)| json!({ "name": name, "containerPort": port })));
        let hand_over = ["redoubt", "ctl", "failover", "-D", DATA_DIRECTORY, "--if-writer"];
        instance.container["lifecycle"] = json!({ "preStop": { "exec": { "command": hand_over } } });
        instance.add_env_var("REDOUBT_DRAIN_SECONDS", json!({ "value": DRAIN_SECONDS.to_string() }));
        instance.pod_json["terminationGracePeriodSeconds"] = json!(INSTANCE_GRACE_SECONDS);
        // There is no liveness probe, because the router replaces an instance that hangs.
        instance.container["readinessProbe"] = json!({ "httpGet": { "path": "/readyz", "port": "metrics" }, "periodSeconds": 2, "timeoutSeconds": 5 });
        if let Some(secret) = &spec.tls_secret {
            instance.mount_secret("tls", TLS_FOLDER, secret);
            let files = [("cert", "crt"), ("key", "key")]
                .map(|(what, end)| format!("-cssl_{what}_file={TLS_FOLDER}/tls.{end}"));
            instance.add_arguments(["-cssl=on", &files[0], &files[1]]);
        }
        self.record.archives_in_use().for_each(|archive| instance.add_archive_access(archive));
        instance
    }

    /// Returns the init container that fills the volume by a restore or a clone before the first instance starts.
    fn restore_container(&self) -> Option<PodSpec> {
        let (archive, folder) = self.record.origin.as_ref().filter(|_| !self.record.has_volume())?;
        let origin = self.record.spec.restore_source()?;
        let command: &[_] = if self.record.spec.is_clone() {
            &["ctl", "clone", DATA_DIRECTORY]
        } else {
            &["restore", "-D", DATA_DIRECTORY]
        };
        let mut pod = self.member_pod(MemberKind::Instance, command);
        pod.add_arguments(["--if-missing"]);
        pod.add_arguments(self.record.spec.is_clone_on_demand().then_some("--on-demand"));
        pod.add_option("from", Some(archive.location(folder)));
        pod.add_option("join", Some(self.metadata_url()));
        for (name, value) in [
            ("time", &origin.time),
            ("lsn", &origin.lsn),
            ("name", &origin.restore_point),
            ("snapshot", &origin.snapshot),
        ] {
            pod.add_option(name, value.as_ref());
        }
        pod.add_archive_access(archive);
        Some(pod)
    }

    fn member_pod(&self, kind: MemberKind, command: &[&str]) -> PodSpec {
        let mut member = self.base_pod(kind, &[&["redoubt"], command, &["--advertise=$(POD_IP)"]].concat());
        for (name, path) in [
            ("POD_IP", "status.podIP"),
            ("REDOUBT_MEMBER_NAME", "metadata.name"),
            ("REDOUBT_MACHINE_NAME", "spec.nodeName"),
            ("REDOUBT_ZONE_NAME", "metadata.labels['topology.kubernetes.io/zone']"),
        ] {
            member.add_env_var(name, json!({ "valueFrom": { "fieldRef": { "fieldPath": path } } }));
        }
        for (name, value) in [
            ("REDOUBT_JOIN", &*self.metadata_url()),
            ("PGDATA", DATA_DIRECTORY),
            ("PGHOST", "/tmp"),
            ("PGUSER", "postgres"),
        ] {
            member.add_env_var(name, json!({ "value": value }));
        }
        push_unique(
            &mut member.container["volumeMounts"],
            json!({ "name": "data", "mountPath": "/var/lib/redoubt" }),
        );
        let spreads_zones = kind == MemberKind::Instance && !self.record.zones.is_empty();
        for key in spreads_zones.then_some(TOPOLOGY_ZONE_LABEL).into_iter().chain(["kubernetes.io/hostname"])
        {
            let selector = json!({ "matchLabels": self.labels(kind.label()) });
            let spread = json!({ "topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector });
            push_unique(&mut member.pod_json["topologySpreadConstraints"], spread);
        }
        self.grant_cluster_access(&mut member);
        member
    }

    /// Gives a pod access to the cluster's metadata and master keys.
    fn grant_cluster_access(&self, pod: &mut PodSpec) {
        pod.pod_json["serviceAccountName"] = json!(self.cluster.child_name("member"));
        pod.pod_json["automountServiceAccountToken"] = json!(true);
        self.mount_master_keys(pod);
    }

    fn mount_master_keys(&self, pod: &mut PodSpec) {
        if let Some(secret) = &self.record.spec.encryption_secret {
            pod.mount_secret("encryption", KEYS_FOLDER, secret);
            pod.add_env_var("REDOUBT_KEY_FILE", json!({ "value": format!("{KEYS_FOLDER}/keys") }));
        }
    }

    /// Returns a base pod that complies with the Pod Security Standard `restricted`.
    fn base_pod(&self, like: MemberKind, command: &[&str]) -> PodSpec {
        let spec = &self.record.spec;
        let scheduling =
            if like == MemberKind::Node { &spec.nodes } else { &spec.instances }.clone().unwrap_or_default();
        let seccomp = match &spec.seccomp_profile {
            Some(profile) => json!({ "type": "Localhost", "localhostProfile": profile }),
            None => json!({ "type": "RuntimeDefault" }),
        };
        let pod_json = json!({
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": Value::from_iter(spec.image_pull_secrets.iter().map(|name| json!({ "name": name }))),
            "nodeSelector": scheduling.node_selector,
            "tolerations": scheduling.tolerations,
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": USER_ID, "runAsGroup": USER_ID,
                "fsGroup": USER_ID, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": seccomp,
            },
        });
        let container = json!({
            "name": CONTAINER_NAME,
            "image": spec.image,
            "command": command,
            "resources": scheduling.resources,
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] },
            },
        });
        let mut pod = PodSpec { pod_json, container };
        pod.mount("tmp", "/tmp", json!({ "emptyDir": {} }));
        pod
    }

    /// Returns the pod of a one-off task. It is scheduled like an instance, but requests fewer resources so that it
    /// fits next to the instances.
    fn task_pod(&self, suffix: &str, mut pod: PodSpec) -> Value {
        pod.pod_json["restartPolicy"] = json!("OnFailure");
        pod.container["resources"] = self.task_resources(matches!(suffix, "import" | "cutover"));
        let mut task = self.owned_object("v1", "Pod", suffix, json!({ "spec": pod.finish() }));
        task["metadata"]["labels"] = self.labels("task");
        task["metadata"]["annotations"] = json!({ REVISION_ANNOTATION: digest(task["spec"].to_string()) });
        task
    }

    /// Returns the resource requests and limits of a one-off task's pod. The pod gets a limit for each resource that
    /// the instances have a limit for. Otherwise a ResourceQuota that counts that limit would reject the pod.
    fn task_resources(&self, is_import: bool) -> Value {
        let mut resources = json!({});
        for (name, request, enough) in TASK_RESOURCES {
            let of_instances = self
                .record
                .spec
                .instances
                .as_ref()
                .and_then(|instances| instances.resources.limits.get(name));
            resources["requests"][name] = json!(request);
            if let Some(limit) = of_instances.map(|limit| limit.to_text()) {
                resources["requests"][name] = json!(min_quantity(request, &limit));
                resources["limits"][name] =
                    json!(if is_import { &*limit } else { min_quantity(enough, &limit) });
            }
        }
        resources
    }

    /// Returns a cleanup task that runs a `ctl` command on an archive. The pod has no owner, because foreground
    /// deletion of the Cluster would otherwise terminate it.
    fn cleanup_task(&self, suffix: &str, words: &[&str], archive: &Archive, folder: &str) -> Value {
        let mut pod = self.base_pod(MemberKind::Instance, &[&["redoubt", "ctl"], words].concat());
        pod.add_option("from", Some(archive.location(folder)));
        pod.add_archive_access(archive);
        if archive.uses_service_account_role() {
            pod.pod_json["serviceAccountName"] = json!(self.cluster.child_name("member"));
        }
        self.mount_master_keys(&mut pod);
        let mut task = self.task_pod(suffix, pod);
        task["metadata"]["ownerReferences"] = json!([]);
        task
    }

    fn metadata_url(&self) -> String {
        format!("kubernetes://{}/{}", self.namespace(), self.cluster.child_name("metadata"))
    }
}

impl PodSpec {
    fn add_arguments<'a>(&mut self, arguments: impl IntoIterator<Item = &'a str>) {
        arguments
            .into_iter()
            .for_each(|argument| push_unique(&mut self.container["command"], json!(argument)));
    }

    /// Adds a command-line option if there is a value. `$` is escaped, because Kubernetes would otherwise expand
    /// `$(NAME)` in it.
    fn add_option(&mut self, name: &str, value: Option<impl std::fmt::Display>) {
        self.add_arguments(value.map(|value| format!("--{name}={value}").replace('$', "$$")).as_deref());
    }

    fn add_env_var(&mut self, name: &str, mut source: Value) {
        source["name"] = json!(name);
        push_unique(&mut self.container["env"], source);
    }

    fn mount(&mut self, name: &str, path: &str, mut source: Value) {
        source["name"] = json!(name);
        push_unique(&mut self.pod_json["volumes"], source);
        push_unique(&mut self.container["volumeMounts"], json!({ "name": name, "mountPath": path }));
    }

    fn mount_secret(&mut self, name: &str, path: &str, secret: &str) {
        self.mount(name, path, json!({ "secret": { "secretName": secret, "defaultMode": 0o440 } }));
    }

    fn add_archive_access(&mut self, archive: &Archive) {
        if let Some(path) = archive.mount_path() {
            let name = format!("archive-{}", &digest(&path)[..8]);
            self.mount(&name, &path, json!({ "persistentVolumeClaim": { "claimName": archive.claim } }));
        }
        if let Some(secret) = &archive.credentials_secret {
            push_unique(&mut self.container["envFrom"], json!({ "secretRef": { "name": secret } }));
        }
    }

    fn finish(mut self) -> Value {
        self.pod_json["containers"] = json!([self.container]);
        self.pod_json
    }
}

/// Appends `item` to a JSON array unless it is already there. Creates the array if necessary.
fn push_unique(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) if items.contains(&item) => {}
        Some(items) => items.push(item),
        None => *list = json!([item]),
    }
}
