//! Writes JSON text with the same layout as `wal2json`.

use serde_json::Value;

/// The members of a JSON object, in order: each name with its value as JSON text.
#[derive(Clone, Default)]
pub(super) struct JsonMembers(pub Vec<(&'static str, String)>);

impl JsonMembers {
    pub(super) fn add(&mut self, name: &'static str, value: impl ToString) {
        self.0.push((name, value.to_string()));
    }

    pub(super) fn add_if<T: ToString>(
        &mut self,
        is_wanted: bool,
        name: &'static str,
        value: impl FnOnce() -> T,
    ) {
        if is_wanted {
            self.add(name, value());
        }
    }
}

/// The white space that is written between JSON tokens.
#[derive(Clone, Copy)]
pub(super) struct JsonLayout {
    pub newline: &'static str,
    pub tab: &'static str,
    space: &'static str,
}

impl JsonLayout {
    pub(super) const COMPACT: JsonLayout = JsonLayout { newline: "", tab: "", space: "" };
    pub(super) const PRETTY: JsonLayout = JsonLayout { newline: "\n", tab: "\t", space: " " };

    pub(super) fn format_object(self, depth: usize, members: &JsonMembers) -> String {
        self.open_object(depth, members) + self.newline + &self.tab.repeat(depth) + "}"
    }

    /// Formats an object up to the end of its last value, without the closing brace.
    pub(super) fn open_object(self, depth: usize, members: &JsonMembers) -> String {
        let (mut text, indent) = (String::from("{"), self.tab.repeat(depth + 1));
        for (at, (name, value)) in members.0.iter().enumerate() {
            text.extend([
                if at > 0 { "," } else { "" },
                self.newline,
                &indent,
                "\"",
                name,
                "\":",
                self.space,
                value,
            ]);
        }
        text
    }

    pub(super) fn format_array(self, items: impl Iterator<Item = String>) -> String {
        format!("[{}]", Vec::from_iter(items).join(&format!(",{}", self.space)))
    }
}

pub(super) fn quote_json_string(text: &str) -> String {
    Value::from(text).to_string()
}
