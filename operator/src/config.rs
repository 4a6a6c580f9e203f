//! Generates the server's configuration files from a spec.

use crate::record::ClusterRecord;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns the user's settings and the archive settings, keyed by lower-case name.
pub fn settings(record: &ClusterRecord) -> BTreeMap<String, String> {
    let given = record.spec.settings.iter().map(|(name, value)| (name.to_lowercase(), value.to_text()));
    let (mut settings, location) = (BTreeMap::from_iter(given), record.archive_location());
    settings.insert("archive_mode".into(), if location.is_some() { "on" } else { "off" }.into());
    settings.extend(location.map(|location| ("redoubt.archive_location".into(), location)));
    settings
}

/// Returns the contents of each configuration file by name. The first `pg_hba.conf` rule admits the operator, which
/// runs psql in the writer's pod.
pub fn config_files(record: &ClusterRecord) -> Value {
    let line = |(name, value): (String, String)| {
        format!("{name} = '{}'\n", value.replace('\\', "\\\\").replace('\'', "''"))
    };
    json!({
        "postgresql.conf": String::from_iter(settings(record).into_iter().map(line)),
        "pg_hba.conf": format!("local all postgres peer map=operator\n{}\n", record.spec.access_rules.join("\n")),
        "pg_ident.conf": "operator redoubt postgres\n",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::spec_with_fields;

    #[test]
    fn config_values_are_escaped_and_the_archive_folder_precedes_the_url_query() {
        let spec = spec_with_fields(
            r#"settings: {A.b: "it's \\", c: 5000000000}, archive: {url: "s3://b/p/?endpoint=http://s/"}"#,
        );
        assert_eq!(
            config_files(&ClusterRecord::new(spec, "own".into()))["postgresql.conf"],
            "a.b = 'it''s \\\\'\narchive_mode = 'on'\nc = '5000000000'\nredoubt.archive_location = 's3://b/p/own?endpoint=http://s/'\n"
        );
    }
}
