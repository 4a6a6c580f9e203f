//! Builds the Kubernetes objects of a cluster, as pure functions of its stored record.

mod pods;
#[cfg(test)]
mod tests;

use crate::api::{Archive, Cluster, Role};
use crate::config;
use crate::decide::MemberKind;
use crate::record::ClusterRecord;
use crate::sql::percent_encode;
use k8s_openapi::ByteString;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

// Labels.
pub const CLUSTER_LABEL: &str = "redoubt.dev/cluster";
pub const MEMBER_LABEL: &str = "redoubt.dev/member";
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
pub const ROLE_LABEL: &str = "redoubt.dev/role";
const ZONE_LABEL: &str = "redoubt.dev/zone";
pub const TOPOLOGY_ZONE_LABEL: &str = "topology.kubernetes.io/zone";
// Annotations of pods.
pub const REVISION_ANNOTATION: &str = "redoubt.dev/revision";
pub const FORMATS_ANNOTATION: &str = "redoubt.dev/formats";
pub const ORIGIN_ANNOTATION: &str = "redoubt.dev/origin";
/// The readiness gate of a storage node's pod.
pub const CAUGHT_UP_GATE: &str = "redoubt.dev/caught-up";

pub const MANAGER_NAME: &str = "redoubt-operator";
pub const CONTAINER_NAME: &str = "redoubt";
pub const DATA_DIRECTORY: &str = "/var/lib/redoubt/data";
pub const KEYS_FOLDER: &str = "/etc/redoubt/encryption";
pub const TLS_FOLDER: &str = "/etc/redoubt/tls";
pub const RECORD_CONFIG_MAP_KEY: &str = "record.json";

pub struct Manifests<'a> {
    pub cluster: &'a Cluster,
    pub record: &'a ClusterRecord,
}

impl MemberKind {
    pub fn label(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Instance => "instance",
        }
    }
}

impl Archive {
    /// Whether the archive is accessed with the credentials of the members' service account.
    fn uses_service_account_role(&self) -> bool {
        self.url.iter().flat_map(|url| url.split(['?', '&'])).any(|option| option == "credentials=role")
    }
}

impl Cluster {
    /// Returns the name of the cluster's object with the given suffix.
    pub fn child_name(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name_any())
    }

    /// Returns a label selector that matches all of the cluster's objects.
    pub fn selector(&self) -> String {
        format!("{CLUSTER_LABEL}={}", self.name_any())
    }
}

impl Manifests<'_> {
    /// Returns the objects that must exist before any member: the service account with its role, the Services and the
    /// disruption budgets.
    pub fn supporting_objects(&self) -> Vec<Value> {
        const RBAC_API_VERSION: &str = "rbac.authorization.k8s.io/v1";
        let account = self.cluster.child_name("member");
        let rule = json!({
            "apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "update"],
            "resourceNames": [self.cluster.child_name("metadata")],
        });
        let binding = json!({
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": account },
            "subjects": [{ "kind": "ServiceAccount", "name": account }],
        });
        let (copies, origin) =
            (self.record.spec.copies, self.record.origin.iter().map(|(archive, _)| archive));
        vec![
            self.retained_object("v1", "Secret", "metadata", json!({})),
            // If the archive is accessed through the service account, the cleanup tasks need it. It must then have no
            // owner, because foreground deletion removes owned objects first.
            match self.record.spec.archive.iter().chain(origin).any(Archive::uses_service_account_role) {
                true => self.retained_object("v1", "ServiceAccount", "member", json!({})),
                false => self.owned_object("v1", "ServiceAccount", "member", json!({})),
            },
            self.owned_object(RBAC_API_VERSION, "Role", "member", json!({ "rules": [rule] })),
            self.owned_object(RBAC_API_VERSION, "RoleBinding", "member", binding),
            self.service("writer"),
            self.service("readers"),
            // Use `minAvailable`, because Kubernetes would subtract `maxUnavailable` from the replicas of only those
            // zones that have a pod. A single copy has no quorum to protect, and must not prevent its machine from
            // being drained.
            self.disruption_budget(
                MemberKind::Node,
                "minAvailable",
                if copies == 1 { 0 } else { copies / 2 + 1 },
            ),
            self.disruption_budget(MemberKind::Instance, "maxUnavailable", 1),
        ]
    }

    pub fn stateful_sets(&self, runs_nodes: bool, instance_replicas: usize) -> Vec<Value> {
        let letters = self.record.spec.zone_letters();
        let in_zone = if runs_nodes { self.record.spec.copies as usize / letters.len() } else { 0 };
        let sizes = &self.record.first_storage;
        let nodes = letters.iter().enumerate().map(|(zone, letter)| {
            let mut labels = self.labels(MemberKind::Node.label());
            labels[ZONE_LABEL] = json!(letter);
            let pod = json!({ "metadata": { "labels": labels, "annotations": self.annotations(MemberKind::Node) }, "spec": self.node_pod(zone) });
            self.stateful_set(&format!("node-{letter}"), in_zone, pod, &sizes.size)
        });
        let metadata = json!({ "labels": self.labels(MemberKind::Instance.label()), "annotations": self.annotations(MemberKind::Instance) });
        let pod = json!({ "metadata": metadata, "spec": self.instance_pod_with_restore_container() });
        nodes.chain([self.stateful_set("instance", instance_replicas, pod, &sizes.instance_size)]).collect()
    }

    /// Returns the ConfigMap that contains the cluster's record and the configuration files for the init task.
    pub fn state_config_map(&self) -> Value {
        let mut data = config::config_files(self.record);
        data[RECORD_CONFIG_MAP_KEY] = json!(json!(self.record).to_string());
        self.retained_object("v1", "ConfigMap", "state", json!({ "data": data }))
    }

    /// Returns the Secret that an application needs to connect as `role`. It names the first database that the role
    /// owns, or else the first database.
    pub fn connection_secret(&self, role: &Role, password: &str) -> Value {
        let spec = &self.record.spec;
        let database =
            spec.databases.iter().find(|database| database.owner == role.name).or(spec.databases.first());
        let database = database.map_or("postgres", |database| &database.name);
        let host = |service| format!("{}.{}.svc", self.cluster.child_name(service), self.namespace());
        let options = if spec.tls_secret.is_some() { "?sslmode=require" } else { "" };
        let uri = |service| {
            format!(
                "postgresql://{}:{}@{}:5432/{}{options}",
                role.name,
                percent_encode(password),
                host(service),
                percent_encode(database)
            )
        };
        let entries = [
            ("username", role.name.clone()),
            ("password", password.into()),
            ("dbname", database.into()),
            ("host", host("writer")),
            ("port", "5432".into()),
            ("uri", uri("writer")),
            ("readers-uri", uri("readers")),
        ];
        let data = Value::from_iter(entries.map(|(key, text)| (key, json!(ByteString(text.into())))));
        self.retained_object("v1", "Secret", &role.secret_suffix(), json!({ "data": data }))
    }

    /// Returns the Service for the writer or the readers. It selects all instances, because each instance's router
    /// forwards connections to the right instance. A failover therefore changes no Service.
    fn service(&self, address: &str) -> Value {
        let ports = json!([{ "name": "postgresql", "port": 5432, "targetPort": address }]);
        self.owned_object(
            "v1",
            "Service",
            address,
            json!({ "spec": { "selector": self.labels(MemberKind::Instance.label()), "ports": ports } }),
        )
    }

    fn disruption_budget(&self, kind: MemberKind, bound: &str, pods: i32) -> Value {
        // A node that is not ready yet may already be part of the write quorum.
        let unhealthy = if kind == MemberKind::Node { "IfHealthyBudget" } else { "AlwaysAllow" };
        let spec = json!({
            "selector": { "matchLabels": self.labels(kind.label()) },
            bound: pods,
            "unhealthyPodEvictionPolicy": unhealthy,
        });
        self.owned_object("policy/v1", "PodDisruptionBudget", kind.label(), json!({ "spec": spec }))
    }

    fn stateful_set(&self, suffix: &str, replicas: usize, pod: Value, size: &str) -> Value {
        let claim = json!({
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": self.record.first_storage.storage_class_name,
            "resources": { "requests": { "storage": size } },
        });
        let spec = json!({
            "replicas": replicas,
            "serviceName": self.cluster.child_name(suffix),
            "podManagementPolicy": "Parallel",
            "updateStrategy": { "type": "OnDelete" },
            "selector": { "matchLabels": pod["metadata"]["labels"] },
            "template": pod,
            "volumeClaimTemplates": [{ "metadata": { "name": "data" }, "spec": claim }],
        });
        self.owned_object("apps/v1", "StatefulSet", suffix, json!({ "spec": spec }))
    }

    fn labels(&self, member: &str) -> Value {
        json!({ CLUSTER_LABEL: self.cluster.name_any(), MEMBER_LABEL: member })
    }

    fn namespace(&self) -> String {
        self.cluster.namespace().unwrap_or_default()
    }

    /// Returns an object that is owned by the Cluster, so that Kubernetes deletes it with the Cluster.
    fn owned_object(&self, api_version: &str, kind: &str, suffix: &str, fields: Value) -> Value {
        let mut object = self.retained_object(api_version, kind, suffix, fields);
        object["metadata"]["ownerReferences"] = json!([self.cluster.controller_owner_ref(&())]);
        object
    }

    /// Returns a Kubernetes object without an owner reference, so that it is kept for as long as the cluster's volumes
    /// are.
    fn retained_object(&self, api_version: &str, kind: &str, suffix: &str, mut object: Value) -> Value {
        (object["apiVersion"], object["kind"]) = (json!(api_version), json!(kind));
        let labels = json!({ CLUSTER_LABEL: self.cluster.name_any(), MANAGED_BY_LABEL: MANAGER_NAME });
        object["metadata"] = json!({ "name": self.cluster.child_name(suffix), "labels": labels });
        object
    }
}
