//! Deletes a Cluster's data. Objects that contain data have no owner reference, so they are deleted only here,
//! according to the deletion policy that the Cluster has at that time.

use super::ReconcilePass;
use crate::api::{DeletionPolicy, Snapshot};
use crate::decide::MemberKind;
use crate::error::{Error, Result};
use crate::manifests::{CLUSTER_LABEL, MANAGED_BY_LABEL, MANAGER_NAME};
use crate::observe::member_kind;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams};

impl ReconcilePass<'_> {
    /// Runs the finalizer's cleanup. Returns whether it is complete, so that the Cluster can be deleted.
    pub(super) async fn finalize(&mut self) -> Result<bool> {
        self.list_members().await?;
        if self.cluster.spec.deletion_policy != DeletionPolicy::Retain && self.stored_record.is_some() {
            if !self.record.is_owned_by_cluster(self.cluster) {
                self.publish_event(
                    "Retained",
                    "the volumes and the archive stay: they are another Cluster's",
                )
                .await;
            } else if let Err(error) = self.delete_data().await {
                return self.write_status(&[("Settled", Err(error))]).await.map(|()| false);
            }
        }
        for name in ["destroy-archive", "release-origin"] {
            let Some(task) = self.view.pods.get(&self.cluster.child_name(name)) else { continue };
            self.namespace.delete(task).await?;
        }
        self.namespace.set_finalizer(self.cluster, false).await.map(|()| true)
    }

    async fn delete_data(&mut self) -> Result {
        if self.view.pods.values().any(|pod| member_kind(pod).is_some()) {
            // Nodes stop last, so that the writer can finish archiving.
            let has_instances =
                self.view.pods.values().any(|pod| member_kind(pod) == Some(MemberKind::Instance));
            self.apply_objects(self.manifests().stateful_sets(has_instances, 0)).await?;
            return Err(Error::Waiting("waiting for all members to stop".into()));
        }
        if self.cluster.spec.deletion_policy == DeletionPolicy::DeleteAll {
            let dependents = self
                .namespace
                .dependent_clusters(&self.cluster.name_any(), &self.record.archive_folder)
                .await?;
            if let Some((clone, _)) = dependents.first() {
                return Err(Error::Refused(format!("the Cluster {clone} still needs the archive")));
            }
            if let Some(task) = self.manifests().destroy_archive_task() {
                self.namespace.run_task(&task).await?;
            }
            for snapshot in self.namespace.list::<Snapshot>("").await? {
                if snapshot.spec.cluster == self.cluster.name_any() {
                    self.namespace.delete(&snapshot).await?;
                }
            }
        }
        for claim in self.view.claims.values() {
            self.namespace.delete(claim).await?;
        }
        self.release_source_snapshot().await?;
        let is_retained = |account: &ServiceAccount| {
            account.owner_references().is_empty()
                && account.labels().get(CLUSTER_LABEL) == Some(&self.cluster.name_any())
        };
        if let Some(account) =
            self.namespace.get(&self.cluster.child_name("member")).await?.filter(is_retained)
        {
            self.namespace.delete(&account).await?;
        }
        let own = ListParams::default()
            .labels(&format!("{},{MANAGED_BY_LABEL}={MANAGER_NAME}", self.cluster.selector()));
        self.namespace.api::<Secret>().delete_collection(&DeleteParams::default(), &own).await?;
        self.namespace
            .api::<ConfigMap>()
            .delete(&self.cluster.child_name("state"), &DeleteParams::default())
            .await?;
        Ok(())
    }
}
