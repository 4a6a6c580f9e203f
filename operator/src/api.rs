//! The custom resources. Their doc comments are what `kubectl explain` prints.
//!
//! The schema bounds every number, because a single object that cannot be decoded would stop the watch on all objects.

#![expect(
    clippy::duplicated_attributes,
    reason = "it takes the types of different columns for one attribute"
)]

use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A Redoubt cluster: storage nodes, a writer and readers.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "redoubt.dev", version = "v1alpha1", kind = "Cluster", namespaced, status = "ClusterStatus")]
#[kube(
    shortname = "rdb",
    category = "redoubt",
    doc = "A Redoubt cluster: storage nodes, a writer and readers."
)]
#[kube(scale(
    spec_replicas_path = ".spec.readers",
    status_replicas_path = ".status.readers",
    label_selector_path = ".status.readerSelector"
))]
#[kube(
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Settled\")].reason"
    ),
    printcolumn(name = "Writer", type_ = "string", json_path = ".status.writer"),
    printcolumn(name = "Readers", type_ = "integer", json_path = ".status.readers"),
    printcolumn(name = "Copies", type_ = "string", json_path = ".status.copies"),
    printcolumn(name = "Postgres", type_ = "integer", json_path = ".status.postgresVersion"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Image", type_ = "string", json_path = ".status.image", priority = 1),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Settled\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    validation_rule("!has(self.snapshots) || has(self.archive)", "snapshots need an archive"),
]))]
pub struct ClusterSpec {
    /// The server's container image. Defaults to the Helm chart's `serverImage`.
    pub image: Option<String>,
    /// Secrets for pulling the image.
    #[serde(default)]
    pub image_pull_secrets: Vec<String>,
    /// The major version of PostgreSQL: by default 15, or that of a restore's or clone's source.
    #[schemars(extend("enum" = [15, 18]))]
    pub postgres_version: Option<i32>,
    /// Permits changes that stop the cluster: a new major version, or an image with other formats.
    #[serde(default)]
    pub allow_downtime: bool,
    /// The number of read-only instances in addition to the writer.
    #[serde(default = "number::<1>")]
    #[schemars(range(min = 0, max = 15))]
    pub readers: i32,
    /// The number of copies of the data, each on its own storage node. It cannot be changed later.
    #[serde(default = "number::<6>")]
    #[schemars(extend("enum" = [1, 3, 6]))]
    pub copies: i32,
    /// Values of `topology.kubernetes.io/zone` for the storage nodes; by default the first three. `[]` ignores zones.
    pub zones: Option<Vec<String>>,
    /// The persistent volumes of the storage nodes and instances.
    pub storage: Storage,
    /// Resources and scheduling for the pods of the storage nodes.
    pub nodes: Option<Scheduling>,
    /// Resources and scheduling for the pods of the writer and the readers.
    pub instances: Option<Scheduling>,
    /// A seccomp profile that allows io_uring, as a path below the kubelet's seccomp directory.
    pub seccomp_profile: Option<String>,
    /// Settings of `postgresql.conf`.
    #[serde(default)]
    pub settings: BTreeMap<String, Scalar>,
    /// Lines of `pg_hba.conf`. By default every role may connect with its password.
    #[serde(default = "default_hba_rules")]
    pub access_rules: Vec<String>,
    /// The location of the continuous backup. The cluster gets its own folder there.
    pub archive: Option<Archive>,
    /// A schedule for taking snapshots.
    pub snapshots: Option<Schedule>,
    /// A Secret whose entry `keys` has the master keys of encryption at rest, one on each line.
    pub encryption_secret: Option<String>,
    /// A Secret with `tls.crt` and `tls.key`, for clients' connections.
    pub tls_secret: Option<String>,
    /// Roles to create and keep as specified. A role that is removed from the list is not dropped.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub roles: Vec<Role>,
    /// Databases to create. A database that is removed from the list is not dropped.
    #[serde(default = "default_app_databases")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub databases: Vec<Database>,
    /// The source of the cluster's initial data.
    pub source: Option<Source>,
    /// What is deleted with the Cluster: nothing that holds data, its volumes, or its volumes and its archive.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The size of each storage node's volume. It can be increased if the storage class allows that.
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [size_validation_rule()]))]
    pub size: String,
    /// The size of each instance's volume, which holds caches and temporary files.
    #[serde(default = "instance_size")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [size_validation_rule()]))]
    pub instance_size: String,
    /// The StorageClass of the volumes. It cannot be changed later.
    pub storage_class_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Scheduling {
    /// CPU and memory requests and limits, as in a container spec.
    pub resources: Resources,
    /// The pods' node selector, as in a pod spec.
    pub node_selector: BTreeMap<String, String>,
    /// The pods' tolerations, as in a pod spec.
    pub tolerations: Vec<Toleration>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Resources {
    pub requests: BTreeMap<String, Scalar>,
    pub limits: BTreeMap<String, Scalar>,
}

/// A string or a whole number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Scalar(#[schemars(with = "IntOrString")] Value);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [validation_rule("has(self.url) != has(self.claim)", "give either url or claim")]))]
pub struct Archive {
    /// The archive's URL: `s3://BUCKET/PREFIX?region=NAME`, or with `endpoint=URL`.
    #[schemars(pattern(r"^s3://[^\s?]+\?\S+$"))]
    pub url: Option<String>,
    /// A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    pub credentials_secret: Option<String>,
    /// A PersistentVolumeClaim that all instances can mount at once.
    pub claim: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Schedule {
    /// When to take snapshots: a five-field cron expression, in UTC.
    pub schedule: String,
    /// How many of the scheduled snapshots are kept.
    #[serde(default = "number::<7>")]
    #[schemars(range(min = 1, max = 1000))]
    pub keep: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Role {
    /// The role's name. A role that can log in gets a Secret named `CLUSTER-NAME`, with each `_` replaced by `-`.
    #[schemars(pattern(ROLE_NAME_PATTERN))]
    pub name: String,
    /// A Secret with the entry `password`. Without it, a password is generated.
    pub password_secret: Option<String>,
    /// Whether the role can log in. True by default.
    pub login: Option<bool>,
    /// The role's CREATEDB attribute. Like the other attributes, it is not changed unless it is set here.
    pub create_database: Option<bool>,
    /// The role's CREATEROLE attribute.
    pub create_role: Option<bool>,
    /// The role's REPLICATION attribute.
    pub replication: Option<bool>,
    /// The role's CONNECTION LIMIT; -1 means no limit.
    #[schemars(range(min = -1, max = 1_000_000))]
    pub connection_limit: Option<i32>,
    /// The roles that this role is a member of. A membership that is removed from the list is revoked.
    #[serde(default)]
    #[schemars(inner(pattern(SQL_NAME_PATTERN)))]
    pub member_of: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Database {
    #[schemars(pattern(SQL_NAME_PATTERN))]
    pub name: String,
    /// The role that owns the database. Unless `roles` lists it, it is created as a role that can log in.
    #[schemars(pattern(ROLE_NAME_PATTERN))]
    pub owner: String,
    /// The extensions to create in the database.
    #[serde(default)]
    #[schemars(inner(pattern(SQL_NAME_PATTERN)))]
    pub extensions: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// Restores the data from an archive, as of a point in time.
    Restore(Origin),
    /// Starts from a point in time in an archive, without first writing its pages to the storage nodes.
    Clone(Origin),
    /// Copies a database from a running PostgreSQL server, and replicates its later changes.
    Import(Import),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    validation_rule("has(self.cluster) != has(self.archive)", "give either cluster or archive"),
    validation_rule("has(self.archive) == has(self.folder)", "archive and folder must be given together"),
    validation_rule(
        "[has(self.time), has(self.lsn), has(self.restorePoint), has(self.snapshot)].filter(given, given).size() <= 1",
        "give at most one of time, lsn, restorePoint and snapshot",
    ),
]))]
pub struct Origin {
    /// The Cluster in this namespace whose archive is read. It may have been deleted with the policy `Retain`.
    pub cluster: Option<String>,
    /// The archive to read, if it is not that of a Cluster in this namespace.
    pub archive: Option<Archive>,
    /// The folder within `archive`, as in its Cluster's `status.archiveFolder`.
    pub folder: Option<String>,
    /// The time to restore to, with its offset from UTC. Without any target, the newest archived state is used.
    pub time: Option<String>,
    /// The LSN to restore to, as `pg_current_wal_lsn()` returns it.
    pub lsn: Option<String>,
    /// The restore point to restore to, as named in `pg_create_restore_point()`.
    pub restore_point: Option<String>,
    /// The name of the snapshot to restore.
    pub snapshot: Option<String>,
    /// Makes a clone copy the pages that it shares with its source, after which it no longer needs the source.
    #[serde(default)]
    pub detach: bool,
    /// Makes a clone read the shared pages from the archive when they are needed, instead of copying them first.
    #[serde(default)]
    pub on_demand: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Import {
    /// A Secret whose entry `uri` is the connection URI of the database to import.
    pub uri_secret: String,
    /// The name of the imported database in this cluster.
    #[schemars(pattern(SQL_NAME_PATTERN))]
    pub database: String,
    /// Objects to leave out, as for `redoubt import --exclude`.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Finishes the import. Stop all writes to the source first.
    #[serde(default)]
    pub cutover: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    #[default]
    Retain,
    DeleteVolumes,
    DeleteAll,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's conditions: Accepted, Ready, Settled and, where they apply, Archiving and Imported.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The writer's pod.
    pub writer: Option<String>,
    /// The number of readers that are serving.
    #[serde(default)]
    pub readers: i32,
    /// The label selector for the readers' pods.
    pub reader_selector: Option<String>,
    /// How many storage nodes have caught up, out of the total.
    pub copies: Option<String>,
    /// The writer's image.
    pub image: Option<String>,
    /// The major version of PostgreSQL.
    pub postgres_version: Option<i32>,
    /// The cluster's folder within its archive.
    pub archive_folder: Option<String>,
}

/// The specification of a Snapshot: which cluster to take it of.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[kube(group = "redoubt.dev", version = "v1alpha1", kind = "Snapshot", namespaced, status = "SnapshotStatus")]
#[kube(
    category = "redoubt",
    doc = "A point in time that a Cluster's archive keeps until this object is deleted."
)]
#[kube(
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Time", type_ = "string", json_path = ".status.time"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.bytes"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        priority = 1
    )
)]
pub struct SnapshotSpec {
    /// A Cluster of this namespace that has an archive.
    #[schemars(length(min = 1, max = 40))]
    #[schemars(extend("x-kubernetes-validations" = [validation_rule("self == oldSelf", "a snapshot's cluster cannot change")]))]
    pub cluster: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotStatus {
    /// The snapshot's conditions. The only one is Ready.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The point in time that the snapshot preserves.
    pub time: Option<String>,
    /// The snapshot's LSN.
    pub lsn: Option<String>,
    /// The size of the archived objects that the snapshot needs.
    pub bytes: Option<i64>,
    /// The location of the archive that contains the snapshot.
    pub location: Option<String>,
}

/// Returns the CustomResourceDefinitions as YAML, exactly as they appear in the Helm chart.
pub fn definitions() -> String {
    // Cluster names are restricted because the names of Services and pods are derived from them.
    let names = [
        (
            Cluster::crd(),
            "self.metadata.name.matches('^[a-z][-a-z0-9]{0,39}$')",
            "the name begins with a letter, and has at most 40 characters and no dot",
        ),
        (Snapshot::crd(), "self.metadata.name.size() <= 63", "the name has at most 63 characters"),
    ];
    let mut text = String::from("# Generated by `redoubt-operator crds`. Do not edit.\n");
    for (definition, test, message) in names {
        let mut definition = json!(definition);
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] =
            json!([validation_rule(test, message)]);
        text +=
            &format!("---\n{}", serde_saphyr::to_string(&definition).expect("JSON can be written as YAML"));
    }
    text
}

impl ClusterSpec {
    /// Returns the source of a restore or a clone.
    pub fn restore_source(&self) -> Option<&Origin> {
        match &self.source {
            Some(Source::Restore(origin) | Source::Clone(origin)) => Some(origin),
            _ => None,
        }
    }

    pub fn import(&self) -> Option<&Import> {
        match &self.source {
            Some(Source::Import(import)) => Some(import),
            _ => None,
        }
    }

    pub fn is_clone(&self) -> bool {
        matches!(self.source, Some(Source::Clone(_)))
    }

    pub fn is_clone_on_demand(&self) -> bool {
        matches!(&self.source, Some(Source::Clone(origin)) if origin.on_demand)
    }

    /// Returns Redoubt's internal names for the zones that contain copies.
    pub fn zone_letters(&self) -> &'static [char] {
        if self.copies == 1 { &['a'] } else { &['a', 'b', 'c'] }
    }

    /// Returns the listed roles, plus the superuser and the owners of the databases.
    pub fn all_roles(&self) -> Vec<Role> {
        let mut roles = self.roles.clone();
        for name in self.databases.iter().map(|database| database.owner.as_str()).chain([SUPERUSER]) {
            if roles.iter().all(|role| role.name != name) {
                roles.push(Role { name: name.into(), ..Role::default() });
            }
        }
        roles
    }
}

impl Role {
    pub fn can_log_in(&self) -> bool {
        self.login != Some(false)
    }

    /// Returns the suffix that follows the cluster's name in the name of this role's Secret.
    pub fn secret_suffix(&self) -> String {
        if self.name == SUPERUSER { "superuser".into() } else { self.name.replace('_', "-") }
    }
}

impl Archive {
    /// Returns the path at which pods mount the archive's PersistentVolumeClaim, if it has one.
    pub fn mount_path(&self) -> Option<String> {
        self.claim.as_ref().map(|claim| format!("/archives/{claim}"))
    }

    /// Returns the location of a folder in this archive, in the form that the server expects.
    pub fn location(&self, folder: &str) -> String {
        let root = self.mount_path().or(self.url.clone()).unwrap_or_default();
        let (path, options) = root.split_at(root.find('?').unwrap_or(root.len()));
        format!("{}/{folder}{options}", path.trim_end_matches('/'))
    }
}

impl Scalar {
    pub fn to_text(&self) -> String {
        self.0.as_str().map_or_else(|| self.0.to_string(), String::from)
    }
}

pub const SUPERUSER: &str = "postgres";
const ROLE_NAME_PATTERN: &str = "^[a-z]([a-z0-9_]{0,61}[a-z0-9])?$";
const SQL_NAME_PATTERN: &str = "^[ -~]{1,63}$";

fn validation_rule(test: &str, message: &str) -> Value {
    json!({ "rule": test, "message": message })
}

fn size_validation_rule() -> Value {
    validation_rule("isQuantity(self)", "give a size such as 100Gi")
}

fn number<const N: i32>() -> i32 {
    N
}

fn instance_size() -> String {
    "10Gi".into()
}

fn default_hba_rules() -> Vec<String> {
    vec!["host all all all scram-sha-256".into()]
}

fn default_app_databases() -> Vec<Database> {
    vec![Database { name: "app".into(), owner: "app".into(), extensions: Vec::new() }]
}

/// Returns a spec with the given YAML fields and defaults for the rest.
#[cfg(test)]
pub fn spec_with_fields(fields: &str) -> ClusterSpec {
    let mut spec: Value = serde_saphyr::from_str(&format!("{{{fields}}}")).unwrap();
    spec["storage"]["size"] = json!("1Gi");
    serde_json::from_value(spec).unwrap()
}
