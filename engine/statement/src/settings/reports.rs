//! The parameters that are reported to the client (ParameterStatus), at session start and whenever they change.

use super::{Flag, Parameter, Settings, table};

impl Settings {
    /// Whether any parameter change may be waiting to be reported to the client (see
    /// [`Settings::take_changed_reported_settings`]).
    #[inline]
    pub fn has_pending_reports(&self) -> bool {
        !self.pending_reports.is_empty()
    }

    /// Returns the reported parameters that changed since the last call, with their values.
    pub fn take_changed_reported_settings(&mut self) -> Vec<(&'static str, String)> {
        let mut reported = std::mem::take(&mut self.pending_reports);
        // Functions and maintenance commands change the path and restore it, so report it only if it differs.
        if let Some(at) = reported.iter().position(|parameter| *parameter == Parameter::SearchPath) {
            let path = Some(self.show_parameter(Parameter::SearchPath));
            if path == self.reported_search_path {
                reported.remove(at);
            }
            self.reported_search_path = path;
        }
        reported
            .into_iter()
            .map(|parameter| (parameter.definition().name, self.show_parameter(parameter)))
            .collect()
    }

    /// Returns all parameters that are reported to the client, with their values. Used at session start.
    pub fn all_reported_settings(&self) -> Vec<(&'static str, String)> {
        table::ALL
            .iter()
            .filter(|parameter| parameter.has_flag(Flag::Report) && parameter.exists())
            .map(|parameter| (parameter.definition().name, self.show_parameter(*parameter)))
            .collect()
    }

    pub(super) fn queue_report(&mut self, parameter: Parameter) {
        if parameter.has_flag(Flag::Report) && !self.pending_reports.contains(&parameter) {
            self.pending_reports.push(parameter);
        }
    }
}
