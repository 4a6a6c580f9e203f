//! The log entries of a login: who has authenticated by which rule, or why not.

use crate::hba::{ConnectionSource, Method, Rule};
use redoubt_error::{PgError, Severity, code};
use redoubt_session::settings::Parameter;
use redoubt_session::{ConnectionLog, Instance};
use redoubt_version::Behavior;

const LDAP_PASSWORD_OPTION: &str = "ldapbindpasswd=";

pub(crate) struct LoginLog<'a> {
    pub connection: ConnectionLog<'a>,
    instance: &'a Instance,
    user: String,
    stage: Stage<'a>,
}

enum Stage<'a> {
    Connected,
    FindingRule,
    Authenticating(&'a Rule),
    Authenticated,
}

impl<'a> LoginLog<'a> {
    pub(crate) fn new(instance: &'a Instance, source: ConnectionSource) -> Self {
        let connection = ConnectionLog::new(instance, source.client_address());
        LoginLog { connection, instance, user: String::new(), stage: Stage::Connected }
    }

    pub(crate) fn set_names(&mut self, user: &str, database: &str) {
        self.connection.set_names(user, database);
        user.clone_into(&mut self.user);
        self.stage = Stage::FindingRule;
    }

    pub(crate) fn set_rule(&mut self, rule: &'a Rule) {
        self.stage = Stage::Authenticating(rule);
    }

    /// Logs that the client has satisfied its rule. `system_user` is `METHOD:IDENTITY`, unless the client is trusted.
    pub(crate) fn log_success(&mut self, system_user: Option<&str>) {
        let Stage::Authenticating(rule) = std::mem::replace(&mut self.stage, Stage::Authenticated) else {
            return;
        };
        let (kind, name) = match system_user.and_then(|text| text.split_once(':')) {
            Some((_, identity)) => ("identity", identity),
            None if Behavior::TrustedLoginsLogged.is_enabled() => ("user", &*self.user),
            None => return,
        };
        self.connection.log_authentication(|| {
            format!(
                "{kind}=\"{name}\" method={} ({}:{})",
                rule.method.name(),
                self.file_of(rule),
                rule.location.line
            )
        });
    }

    /// Notes that the client has satisfied its rule with a proof that the rule does not name.
    pub(crate) fn skip_success(&mut self) {
        self.stage = Stage::Authenticated;
    }

    /// Logs the error that ends the login, with the details that the client must not learn.
    pub(crate) fn log_failure(&self, error: &PgError) {
        let fatal = error.clone().with_severity(Severity::Fatal);
        match self.stage {
            Stage::Connected => self.connection.log(None, &fatal),
            Stage::FindingRule => self.connection.log(Some("authentication"), &fatal),
            Stage::Authenticating(rule) => {
                let lines = Vec::from_iter(
                    self.password_problem(rule, error).into_iter().chain([self.describe_match(rule)]),
                );
                self.connection.log(Some("authentication"), &fatal.detail(lines.join("\n")));
            }
            Stage::Authenticated => self.connection.log(Some("startup"), &fatal),
        }
    }

    fn password_problem(&self, rule: &Rule, error: &PgError) -> Option<String> {
        let uses_stored_password =
            matches!(rule.method, Method::ScramSha256 | Method::Md5 | Method::Password);
        if !uses_stored_password || error.code() != code::INVALID_PASSWORD {
            return None;
        }
        let found = self.instance.login_secret(&self.user).ok()?;
        let is_mismatch = match rule.method {
            Method::ScramSha256 => false,
            Method::Md5 => found.md5.is_some(),
            _ => found.md5.is_some() || found.failure_reason.is_none(),
        };
        if is_mismatch {
            Some(format!("Password does not match for user \"{}\".", self.user))
        } else {
            found.failure_reason
        }
    }

    fn describe_match(&self, rule: &Rule) -> String {
        let has_file = Behavior::MatchedRuleNamesFile.is_enabled() || rule.location.included_file.is_some();
        let file = if has_file { format!("file \"{}\"", self.file_of(rule)) } else { "pg_hba.conf".into() };
        let text = match rule.location.text.split_once(LDAP_PASSWORD_OPTION) {
            Some((before, _)) => &format!("{before}{LDAP_PASSWORD_OPTION}..."),
            None => &rule.location.text,
        };
        format!("Connection matched {file} line {}: \"{text}\"", rule.location.line)
    }

    fn file_of(&self, rule: &Rule) -> String {
        match &rule.location.included_file {
            Some(path) => path.display().to_string(),
            None => self.instance.settings().text(Parameter::HbaFile).into(),
        }
    }
}
