//! Generates idempotent psql scripts that make the roles and databases match a spec.

use crate::api::{ClusterSpec, Database, Role};
use crate::record::{ClusterProgress, ImportStage};
use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac, pbkdf2};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

/// Options for the operator's superuser sessions. They keep settings made by a database's owner from affecting those
/// sessions.
pub const SESSION_OPTIONS: &str = "-c search_path=pg_catalog -c default_transaction_read_only=off \
    -c statement_timeout=0 -c lock_timeout=10s -c client_min_messages=error -c log_statement=none \
    -c log_min_error_statement=panic -c log_min_duration_statement=-1";

/// Returns the role memberships in a spec, as (role, member).
pub fn grants(spec: &ClusterSpec) -> BTreeSet<(String, String)> {
    spec.roles
        .iter()
        .flat_map(|role| role.member_of.iter().map(|of| (of.clone(), role.name.clone())))
        .collect()
}

/// Returns the SQL script that applies a spec's roles and databases. `verifiers` has the password verifiers by role
/// name, and `before` records what earlier scripts have done.
pub fn roles_and_databases_sql(
    spec: &ClusterSpec,
    verifiers: &BTreeMap<String, String>,
    before: &ClusterProgress,
) -> String {
    let mut script =
        String::from_iter(spec.all_roles().iter().map(|one| role_sql(one, verifiers.get(&one.name))));
    let wanted = grants(spec);
    // An import creates its database itself, with the source's locale.
    let imported =
        spec.import().filter(|_| before.import == ImportStage::Copying).map(|import| &import.database);
    let databases = spec.databases.iter().filter(|database| Some(&database.name) != imported);
    for (of, member) in before.grants.difference(&wanted) {
        let revoke = format!("REVOKE {} FROM {}", quote_identifier(of), quote_identifier(member));
        script += &conditional_statement(
            &format!("{} AND {}", role_exists_sql(of), role_exists_sql(member)),
            &revoke,
        );
    }
    script.extend(databases.clone().map(|one| database_sql(one, before.owners.get(&one.name))));
    script.extend(
        wanted
            .iter()
            .map(|(of, member)| format!("GRANT {} TO {};\n", quote_identifier(of), quote_identifier(member))),
    );
    for database in databases.filter(|database| !database.extensions.is_empty()) {
        script += &format!(
            "\\connect -reuse-previous=on postgresql:///{}\nSET search_path = public;\n",
            percent_encode(&database.name)
        );
        script.extend(
            database
                .extensions
                .iter()
                .map(|name| format!("CREATE EXTENSION IF NOT EXISTS {} CASCADE;\n", quote_identifier(name))),
        );
    }
    script
}

/// Returns the SCRAM verifier of a password, so that no statement contains the password itself.
pub fn scram_verifier(password: &str, salt: &[u8]) -> String {
    const SCRAM_ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();
    let (prepared, mut salted) = (stringprep::saslprep(password).unwrap_or(password.into()), [0; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, SCRAM_ITERATIONS, salt, prepared.as_bytes(), &mut salted);
    let sign = |text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salted), text);
    let (stored, server) =
        (digest::digest(&digest::SHA256, sign(b"Client Key").as_ref()), sign(b"Server Key"));
    let [salt, stored, server] =
        [salt, stored.as_ref(), server.as_ref()].map(|bytes| BASE64_STANDARD.encode(bytes));
    format!("SCRAM-SHA-256${SCRAM_ITERATIONS}:{salt}${stored}:{server}")
}

pub fn percent_encode(text: &str) -> String {
    const ESCAPED_CHARACTERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');
    utf8_percent_encode(text, ESCAPED_CHARACTERS).to_string()
}

fn role_sql(role: &Role, verifier: Option<&String>) -> String {
    let name = quote_identifier(&role.name);
    let flags = [
        ("LOGIN", Some(role.can_log_in())),
        ("CREATEDB", role.create_database),
        ("CREATEROLE", role.create_role),
        ("REPLICATION", role.replication),
    ];
    let flag =
        |(word, is_on): (&str, Option<bool>)| Some(format!(" {}{word}", if is_on? { "" } else { "NO" }));
    let mut options = String::from_iter(flags.into_iter().filter_map(flag));
    options.extend(role.connection_limit.map(|limit| format!(" CONNECTION LIMIT {limit}")));
    options.extend(verifier.map(|verifier| format!(" PASSWORD {}", quote_literal(verifier))));
    conditional_statement(&format!("NOT {}", role_exists_sql(&role.name)), &format!("CREATE ROLE {name}"))
        + &format!("ALTER ROLE {name}{options};\n")
}

fn database_sql(database: &Database, former_owner: Option<&String>) -> String {
    let (name, owner) = (quote_identifier(&database.name), quote_identifier(&database.owner));
    let is_missing =
        format!("NOT EXISTS (SELECT FROM pg_database WHERE datname = {})", quote_literal(&database.name));
    let mut script = conditional_statement(&is_missing, &format!("CREATE DATABASE {name} OWNER {owner}"));
    if former_owner.is_some_and(|former| *former != database.owner) {
        script += &format!("ALTER DATABASE {name} OWNER TO {owner};\n");
    }
    script
}

fn role_exists_sql(name: &str) -> String {
    format!("EXISTS (SELECT FROM pg_roles WHERE rolname = {})", quote_literal(name))
}

fn conditional_statement(condition: &str, statement: &str) -> String {
    format!("SELECT {} WHERE {condition} \\gexec\n", quote_literal(statement))
}

fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn quote_literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::spec_with_fields;

    #[test]
    fn names_are_quoted() {
        let spec = spec_with_fields(r#"databases: [{name: 'a"b''\', owner: app, extensions: [uuid-ossp]}]"#);
        let script = roles_and_databases_sql(&spec, &BTreeMap::new(), &ClusterProgress::default());
        for part in [
            r#"E'CREATE DATABASE "a""b''\\" OWNER "app"'"#,
            "postgresql:///a%22b%27%5C\n",
            r#"EXISTS "uuid-ossp""#,
        ] {
            assert!(script.contains(part), "{part} in {script}");
        }
    }

    #[test]
    fn an_owner_is_set_only_when_the_spec_changes_it() {
        for (former, is_set) in [(None, false), (Some("app"), false), (Some("other"), true)] {
            let owners = BTreeMap::from_iter(former.map(|owner| ("app".into(), owner.into())));
            let script = roles_and_databases_sql(
                &spec_with_fields(""),
                &BTreeMap::new(),
                &ClusterProgress { owners, ..ClusterProgress::default() },
            );
            assert_eq!(script.contains("OWNER TO"), is_set, "{former:?}");
        }
    }

    #[test]
    fn only_memberships_that_left_the_spec_are_revoked() {
        let grants = grants(&spec_with_fields("roles: [{name: app, memberOf: [kept, left]}]"));
        let before = ClusterProgress { grants, ..ClusterProgress::default() };
        let script = roles_and_databases_sql(
            &spec_with_fields("roles: [{name: app, memberOf: [kept]}]"),
            &BTreeMap::new(),
            &before,
        );
        assert!(script.contains(r#"REVOKE "left" FROM "app""#) && !script.contains(r#"REVOKE "kept""#));
    }
}
