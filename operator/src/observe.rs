//! Converts the Kubernetes objects and the cluster's status report into the input of `decide`.

use crate::decide::{
    self, ClaimState, Health, MemberKind, ObservedState, PodRevision, PodSlot, member_for_pod,
};
use crate::manifests::{FORMATS_ANNOTATION, MEMBER_LABEL, Manifests, ORIGIN_ANNOTATION, REVISION_ANNOTATION};
use crate::report::{Report, ReportHistory, Role};
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use std::collections::BTreeMap;

/// A cluster's Kubernetes objects and status report, as read in one reconcile pass. Pods and PersistentVolumeClaims are
/// keyed by pod name.
#[derive(Default)]
pub struct ClusterView {
    pub pods: BTreeMap<String, Pod>,
    pub claims: BTreeMap<String, PersistentVolumeClaim>,
    pub instance_replicas: usize,
    /// The status report, with the name of the pod that returned it.
    pub report: Option<(String, Report)>,
}

impl ClusterView {
    pub fn report(&self) -> Option<&Report> {
        self.report.as_ref().map(|(_, report)| report)
    }

    pub fn running_pods(&self, kind: MemberKind) -> impl Iterator<Item = &str> {
        let is_running =
            move |pod: &Pod| member_kind(pod) == Some(kind) && running_container_id(pod).is_some();
        self.pods.iter().filter(move |(_, pod)| is_running(pod)).map(|(name, _)| name.as_str())
    }

    pub fn writer_pod(&self) -> Option<&str> {
        self.running_pods(MemberKind::Instance).find(|pod| self.role(pod) == Some(Role::Writer))
    }

    pub fn role(&self, pod: &str) -> Option<Role> {
        let report = self.report()?;
        let member =
            member_for_pod(&report.members, pod).filter(|member| member.kind == MemberKind::Instance)?;
        report.instances.iter().find(|instance| instance.id == member.id).map(|instance| instance.role)
    }

    pub fn observed_state(&self, manifests: &Manifests, history: &ReportHistory) -> ObservedState {
        let members = self.report().map(|report| report.members.clone());
        let mut kinds = BTreeMap::new();
        kinds
            .extend(members.iter().flatten().filter_map(|member| Some((member.name.as_ref()?, member.kind))));
        kinds.extend(self.claims.iter().filter_map(|(name, claim)| Some((name, member_kind(claim)?))));
        kinds.extend(self.pods.iter().filter_map(|(name, pod)| Some((name, member_kind(pod)?))));
        let seat = |(name, kind): (&String, MemberKind)| {
            let pod = self.pods.get(name).map(|pod| decide::Pod {
                health: self.health(pod, kind, history),
                revision: pod_revision(pod, &manifests.annotations(kind)),
                is_writer: self.writer_pod() == Some(name),
            });
            let claim_state = match self.claims.get(name) {
                None => ClaimState::Absent,
                Some(claim) if claim.metadata.deletion_timestamp.is_some() => ClaimState::Terminating,
                Some(claim) if claim_phase(claim) == Some("Lost") => ClaimState::Lost,
                Some(_) => ClaimState::Present,
            };
            Some(PodSlot {
                name: name.clone(),
                kind,
                ordinal: name.rsplit('-').next()?.parse().ok()?,
                pod,
                claim_state,
            })
        };
        let slots = kinds.into_iter().filter_map(seat).collect();
        ObservedState { instance_replicas: self.instance_replicas, slots, members }
    }

    fn health(&self, pod: &Pod, kind: MemberKind, history: &ReportHistory) -> Health {
        if pod.metadata.deletion_timestamp.is_some() {
            return Health::Terminating;
        }
        let Some(container) = running_container_id(pod) else { return Health::Down };
        let (Some(report), name) = (self.report(), pod.name_any()) else { return Health::Unknown };
        match (kind, report.writer()) {
            (MemberKind::Node, None) => Health::Unknown,
            (MemberKind::Node, Some(writer)) => {
                history.health(container, member_for_pod(&report.members, &name).map(|node| node.id), writer)
            }
            (MemberKind::Instance, _) if !has_condition(pod, "Ready") => Health::Behind,
            (MemberKind::Instance, _) if matches!(self.role(&name), Some(Role::Writer | Role::Reader)) => {
                Health::Serving
            }
            (MemberKind::Instance, _) => Health::Unknown,
        }
    }
}

pub fn member_kind(object: &impl ResourceExt) -> Option<MemberKind> {
    [MemberKind::Node, MemberKind::Instance]
        .into_iter()
        .find(|kind| object.labels().get(MEMBER_LABEL).is_some_and(|label| label == kind.label()))
}

pub fn claim_phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}

/// Returns the status of the `redoubt` container, ignoring any sidecars that a service mesh has added.
pub fn container_status(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status
        .as_ref()?
        .container_statuses
        .iter()
        .flatten()
        .find(|status| status.name == crate::manifests::CONTAINER_NAME)
}

/// Returns the ID of the pod's container if it is running. The ID changes with each restart.
pub fn running_container_id(pod: &Pod) -> Option<&str> {
    let status = container_status(pod).filter(|_| pod.metadata.deletion_timestamp.is_none())?;
    status.state.as_ref()?.running.as_ref().and(status.container_id.as_deref())
}

pub fn has_condition(pod: &Pod, name: &str) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == name && condition.status == "True")
}

/// Returns the reason why a pod fails to start, from its termination message or from Kubernetes.
pub fn startup_failure(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let of_container = |container: &ContainerStatus| {
        let states = || container.state.iter().chain(&container.last_state);
        match states().find_map(|state| state.terminated.as_ref()) {
            Some(end) if end.exit_code == 0 => None,
            Some(end) => end.message.clone().or(end.reason.clone()),
            None => states().find_map(|state| state.waiting.as_ref()?.message.clone()),
        }
    };
    let unscheduled = status.conditions.iter().flatten().find(|condition| condition.type_ == "PodScheduled");
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let text = containers.find_map(of_container).or_else(|| unscheduled?.message.clone())?;
    Some(format!("{}: {}", pod.name_any(), last_lines(&text)))
}

/// Returns the last lines of a program's output, shortened to fit in a Kubernetes event.
pub fn last_lines(text: &str) -> String {
    let lines = Vec::from_iter(text.trim().lines());
    let joined = lines[lines.len().saturating_sub(3)..].join(" ");
    joined[joined.ceil_char_boundary(joined.len().saturating_sub(700))..].into()
}

fn pod_revision(pod: &Pod, wanted: &BTreeMap<&str, String>) -> PodRevision {
    let differs = |key| wanted.get(key).is_some_and(|value| pod.annotations().get(key) != Some(value));
    if differs(FORMATS_ANNOTATION) {
        PodRevision::IncompatibleFormats
    } else if differs(REVISION_ANNOTATION) || differs(ORIGIN_ANNOTATION) {
        PodRevision::Outdated
    } else {
        PodRevision::Current
    }
}
