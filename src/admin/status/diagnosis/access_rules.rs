//! Warnings about `pg_hba.conf`. The file is the user's, so nothing in it makes a cluster degraded.

use super::{DiagnosisBuilder, format_command};
use crate::datadir::access_rules;

impl DiagnosisBuilder {
    pub(super) fn check_access_rules(&mut self) {
        if self.topology.machine().is_some_and(|machine| machine.is_node) {
            return;
        }
        let reload = format_command("reload", &self.dir);
        let trusting = access_rules::rules_that_trust_local_users(&self.dir);
        if !trusting.is_empty() {
            let lines = Vec::from_iter(trusting.iter().map(ToString::to_string)).join(", ");
            self.warn(
                format!("pg_hba.conf lets every user of this machine log in without a password: {lines}"),
                format!("replace trust with owner, give the other users passwords, then: {reload}"),
            );
        }
        for change in access_rules::lines_with_changed_meaning(&self.dir) {
            self.warn(change, format!("if that is not intended, correct the line, then: {reload}"));
        }
    }
}
