//! Decides the next action on a cluster's members, as a pure function of the observed state. The rule numbers refer to
//! the README.

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use serde::Deserialize;

#[derive(Clone, Copy, Debug)]
pub struct DesiredState {
    pub copies: usize,
    pub readers: usize,
    /// Whether the first instance has yet to fill the volume from an archive. Until it has, no second instance may
    /// start, because that instance would create an empty volume.
    pub is_restoring: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ObservedState {
    /// The current replica count of the instances' StatefulSet.
    pub instance_replicas: usize,
    pub slots: Vec<PodSlot>,
    /// The member list that the cluster itself reports, or `None` if no pod has responded.
    pub members: Option<Vec<Member>>,
}

/// One ordinal of a StatefulSet, with its current pod and PersistentVolumeClaim.
#[derive(Clone, Debug)]
pub struct PodSlot {
    pub name: String,
    pub kind: MemberKind,
    pub ordinal: usize,
    pub pod: Option<Pod>,
    pub claim_state: ClaimState,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberKind {
    Node,
    Instance,
}

#[derive(Clone, Copy, Debug)]
pub struct Pod {
    pub health: Health,
    pub revision: PodRevision,
    pub is_writer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Health {
    Terminating,
    /// The pod's server is not running.
    Down,
    /// The server is running, but its state is unknown.
    Unknown,
    /// The server is running, but is known not to be serving yet.
    Behind,
    /// The pod is serving: it is a node that has caught up, or an instance that is ready in its role.
    Serving,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PodRevision {
    Current,
    Outdated,
    /// The pod uses different data formats, so it cannot run together with up-to-date pods.
    IncompatibleFormats,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ClaimState {
    Absent,
    Present,
    /// The PersistentVolumeClaim's volume no longer exists.
    Lost,
    /// The PersistentVolumeClaim has been deleted, and will disappear with its data as soon as its pod does.
    Terminating,
}

/// An entry of `members` in `redoubt ctl status --json`.
#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    pub kind: MemberKind,
    pub id: u16,
    /// The name of the pod from which the member joined.
    pub name: Option<String>,
    pub state: Option<NodeState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    Active,
    Draining,
    Spare,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub should_run_nodes: bool,
    pub instance_replicas: usize,
    pub step: Step,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Settled,
    /// Do nothing for now. The text says what the operator is waiting for.
    Wait(String),
    /// Evict the named pod, subject to its disruption budget.
    Evict(String),
    /// Delete the named pod, whose server is not running.
    DeletePod(String),
    DeleteClaim(String),
    SwitchOver(u16),
    AddNode(u16),
    DrainNode(u16),
    RemoveNode(u16),
    RemoveInstance(u16),
}

pub fn decide(wanted: DesiredState, observed: &ObservedState) -> Decision {
    if observed
        .slots
        .iter()
        .any(|seat| seat.pod.is_some_and(|pod| pod.revision == PodRevision::IncompatibleFormats))
    {
        return stop_all(wanted, observed);
    }
    let instance_replicas = instance_replicas(wanted, observed);
    let step = replace_non_serving_pod(wanted, observed)
        .or_else(|| repair_membership(observed))
        .or_else(|| retire_instances(observed, instance_replicas.max(observed.instance_replicas)))
        .or_else(|| move_writer_before_scale_down(wanted, observed))
        .unwrap_or_else(|| rolling_update_step(wanted, observed, instance_replicas));
    Decision { should_run_nodes: true, instance_replicas, step }
}

/// Returns the pod's current member, which is the last one that joined under the pod's name.
pub fn member_for_pod<'a>(members: &'a [Member], pod: &str) -> Option<&'a Member> {
    members.iter().filter(|member| member.name.as_deref() == Some(pod)).max_by_key(|member| member.id)
}

impl ObservedState {
    pub fn writer(&self) -> Option<&PodSlot> {
        self.slots.iter().find(|seat| seat.is_writer())
    }

    pub fn serving_slots(&self, kind: MemberKind) -> impl Iterator<Item = &PodSlot> {
        self.slots_of_kind(kind).filter(|seat| seat.has_health(Health::Serving))
    }

    fn slots_of_kind(&self, kind: MemberKind) -> impl Iterator<Item = &PodSlot> {
        self.slots.iter().filter(move |seat| seat.kind == kind)
    }
}

impl PodSlot {
    pub fn has_health(&self, health: Health) -> bool {
        self.pod.is_some_and(|pod| pod.health == health)
    }

    pub fn is_writer(&self) -> bool {
        self.pod.is_some_and(|pod| pod.is_writer)
    }

    fn needs_new_pod(&self) -> bool {
        self.pod.is_some_and(|pod| {
            pod.revision != PodRevision::Current || self.claim_state == ClaimState::Terminating
        })
    }
}

/// Returns the decision to stop all members, which a change to incompatible data formats requires
/// (`operator/README.md`, rule 7). A deleted PersistentVolumeClaim disappears as soon as its pod stops. So storage
/// nodes are not stopped if that would lose too many copies (rule 5 there).
fn stop_all(wanted: DesiredState, observed: &ObservedState) -> Decision {
    let kept = observed
        .slots_of_kind(MemberKind::Node)
        .filter(|seat| seat.claim_state == ClaimState::Present)
        .count();
    let doomed = observed
        .slots_of_kind(MemberKind::Node)
        .find(|seat| seat.claim_state == ClaimState::Terminating && seat.pod.is_some());
    if let Some(node) = doomed.filter(|_| kept <= wanted.copies / 2) {
        let step = Step::Wait(format!(
            "manual action: the deleted claim of {} holds a copy that is needed",
            node.name
        ));
        return Decision { should_run_nodes: true, instance_replicas: observed.instance_replicas, step };
    }
    let should_run_nodes = observed.slots_of_kind(MemberKind::Instance).any(|seat| seat.pod.is_some());
    Decision { should_run_nodes, instance_replicas: 0, step: Step::Wait("all members to stop".into()) }
}

/// Returns the replica count for the instances' StatefulSet. The count decreases only if the writer's pod is known to
/// survive the scale-down (`operator/README.md`, rule 4).
fn instance_replicas(wanted: DesiredState, observed: &ObservedState) -> usize {
    let count = wanted.readers + 1;
    match observed.writer() {
        _ if wanted.is_restoring => 1,
        Some(writer) => count.max(writer.ordinal + 1).max(if writer.needs_new_pod() { 2 } else { 1 }),
        None => count.max(observed.instance_replicas),
    }
}

/// Returns a step that replaces either an outdated pod that is not serving, or a lost PersistentVolumeClaim
/// (`operator/README.md`, rules 2 and 5). Such a pod need not wait for the rolling update, and the new pod template may
/// be what fixes it.
fn replace_non_serving_pod(wanted: DesiredState, observed: &ObservedState) -> Option<Step> {
    observed.slots.iter().find_map(|seat| {
        let others = observed.serving_slots(MemberKind::Node).filter(|other| other.name != seat.name).count();
        let is_dispensable = seat.kind == MemberKind::Instance || others > wanted.copies / 2;
        let step = match seat.pod.map(|pod| pod.health) {
            _ if seat.claim_state == ClaimState::Lost && is_dispensable => Step::DeleteClaim,
            _ if !seat.needs_new_pod() => return None,
            Some(Health::Down) if is_dispensable || seat.claim_state != ClaimState::Terminating => {
                Step::DeletePod
            }
            Some(Health::Behind) if is_dispensable && !seat.is_writer() => Step::Evict,
            _ => return None,
        };
        Some(step(seat.name.clone()))
    })
}

/// Returns the step that replaces an old cluster member once a newer member has joined under its pod's name (README,
/// rule 6).
fn repair_membership(observed: &ObservedState) -> Option<Step> {
    let members = observed.members.as_deref()?;
    let has_volume = members.iter().any(|member| member.state == Some(NodeState::Active));
    members.iter().find_map(|member| {
        let newest = member_for_pod(members, member.name.as_deref()?)?;
        let step = match (member.state, member.id == newest.id) {
            (Some(NodeState::Spare), true) if has_volume => Step::AddNode,
            (Some(NodeState::Active), false) if newest.state == Some(NodeState::Active) => Step::DrainNode,
            (Some(NodeState::Spare), false) => Step::RemoveNode,
            (_, false) if member.kind == MemberKind::Instance => Step::RemoveInstance,
            _ => return None,
        };
        Some(step(member.id))
    })
}

/// Returns the step that removes an instance that was scaled down. Its PersistentVolumeClaim is deleted before the
/// member is removed from the cluster. Otherwise a data directory could be left behind from which no instance can ever
/// start again.
fn retire_instances(observed: &ObservedState, replicas: usize) -> Option<Step> {
    observed.writer()?;
    let mut empty = observed
        .slots_of_kind(MemberKind::Instance)
        .filter(|seat| seat.ordinal >= replicas && seat.pod.is_none());
    empty.find_map(|seat| match seat.claim_state {
        ClaimState::Present | ClaimState::Lost => Some(Step::DeleteClaim(seat.name.clone())),
        ClaimState::Absent => {
            Some(Step::RemoveInstance(member_for_pod(observed.members.as_deref()?, &seat.name)?.id))
        }
        ClaimState::Terminating => None,
    })
}

/// Switches the writer over if its ordinal is about to be scaled down.
fn move_writer_before_scale_down(wanted: DesiredState, observed: &ObservedState) -> Option<Step> {
    observed
        .writer()
        .filter(|writer| writer.ordinal > wanted.readers && writer.has_health(Health::Serving))?;
    switchover_step(observed, wanted.readers + 1)
}

fn switchover_step(observed: &ObservedState, below: usize) -> Option<Step> {
    let fit = observed
        .serving_slots(MemberKind::Instance)
        .filter(|seat| seat.ordinal < below && !seat.needs_new_pod());
    let next = fit.min_by_key(|seat| seat.ordinal)?;
    Some(Step::SwitchOver(member_for_pod(observed.members.as_deref()?, &next.name)?.id))
}

/// Returns the next step of a rolling update: nodes first, then readers, then the writer (README, rules 1 and 3).
fn rolling_update_step(wanted: DesiredState, observed: &ObservedState, replicas: usize) -> Step {
    let Some(writer) = observed.writer() else { return Step::Wait("a writer".into()) };
    if observed.serving_slots(MemberKind::Node).count() < wanted.copies {
        let late = observed.slots_of_kind(MemberKind::Node).find(|seat| !seat.has_health(Health::Serving));
        return Step::Wait(format!("{} to catch up", late.map_or("a storage node", |seat| &seat.name)));
    }
    if let Some(node) = observed.slots_of_kind(MemberKind::Node).find(|seat| seat.needs_new_pod()) {
        if wanted.copies == 1 && node.claim_state == ClaimState::Terminating {
            return Step::Wait(format!(
                "manual action: the deleted claim of {} holds the only copy",
                node.name
            ));
        }
        return Step::Evict(node.name.clone());
    }
    // A writer that is not ready does not block the update, because the update may be what fixes it.
    if let Some(late) = observed
        .slots_of_kind(MemberKind::Instance)
        .find(|seat| !seat.is_writer() && (seat.ordinal >= replicas || !seat.has_health(Health::Serving)))
    {
        return Step::Wait(format!(
            "{} to {}",
            late.name,
            if late.ordinal < replicas { "serve" } else { "go" }
        ));
    }
    if observed.slots_of_kind(MemberKind::Instance).count() < replicas {
        return Step::Wait("a reader to start".into());
    }
    if let Some(reader) =
        observed.slots_of_kind(MemberKind::Instance).find(|seat| seat.needs_new_pod() && !seat.is_writer())
    {
        return Step::Evict(reader.name.clone());
    }
    match switchover_step(observed, replicas) {
        Some(step) if writer.needs_new_pod() => step,
        _ if writer.has_health(Health::Serving) && !writer.needs_new_pod() => Step::Settled,
        _ => Step::Wait(format!("{} to serve", writer.name)),
    }
}
