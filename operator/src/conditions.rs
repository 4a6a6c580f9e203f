//! Maintains the conditions in an object's status. Each change of a condition's reason also emits a Kubernetes event.

use crate::error::Result;
use crate::kubernetes::{NamespaceClient, NamespacedObject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;

/// Builds the new conditions from `outcomes`. Each outcome is paired with the name of its condition, which is true if
/// the outcome is `Ok`.
pub async fn update_conditions(
    namespace: &NamespaceClient,
    object: &impl NamespacedObject,
    before: &[Condition],
    outcomes: &[(&str, Result)],
) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for (name, outcome) in outcomes {
        let (status, reason, message) = match outcome {
            Ok(()) => ("True", *name, String::new()),
            Err(error) => ("False", error.reason(), error.to_string()),
        };
        let old = before.iter().find(|old| old.type_ == *name);
        if old.is_none_or(|old| old.reason != reason) {
            let kind =
                if outcome.is_ok() || reason == "Waiting" { EventType::Normal } else { EventType::Warning };
            let (reason, note) =
                if outcome.is_ok() { (name.to_string(), *name) } else { (format!("Not{name}"), &*message) };
            namespace.publish_event(&object.object_ref(&()), kind, &reason, note).await;
        }
        let since = old.filter(|old| old.status == status).map(|old| old.last_transition_time.clone());
        conditions.push(Condition {
            type_: name.to_string(),
            status: status.into(),
            reason: reason.into(),
            message,
            observed_generation: object.meta().generation,
            last_transition_time: since.unwrap_or_else(|| Time(Timestamp::now())),
        });
    }
    conditions
}
