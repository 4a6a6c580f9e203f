//! The descriptions that the parameters without an effect share.

pub(super) const JIT_NO_EFFECT_NOTE: &str = "No effect: expressions are not compiled.";
pub(super) const GEQO_NO_EFFECT_NOTE: &str = "No effect: there is no genetic search of joins.";
pub(super) const WORKERS_NO_EFFECT_NOTE: &str = "No effect: there are no parallel workers.";
pub(super) const REPLICATION_NO_EFFECT_NOTE: &str =
    "No effect: replication and archiving do not work by WAL files.";
pub(super) const WAL_NO_EFFECT_NOTE: &str =
    "No effect: the storage tier has its own log, and no checkpoints.";
pub(super) const FREEZING_NO_EFFECT_NOTE: &str = "No effect: vacuum has no such limit.";
pub(super) const PLANNER_CHOICE_NO_EFFECT_NOTE: &str = "No effect: the planner has no such choice.";
pub(super) const LOG_NO_EFFECT_NOTE: &str = "No effect: the log has no such entry or destination.";
pub(super) const STATISTICS_NO_EFFECT_NOTE: &str =
    "No effect: these statistics are not collected, or are collected differently.";
pub(super) const SHARED_MEMORY_NO_EFFECT_NOTE: &str =
    "No effect: the server is one process and sizes this itself.";
pub(super) const DEBUGGING_NO_EFFECT_NOTE: &str = "No effect: it is for debugging PostgreSQL.";
pub(super) const MISSING_FEATURE_NO_EFFECT_NOTE: &str = "No effect: what it configures does not exist here.";
