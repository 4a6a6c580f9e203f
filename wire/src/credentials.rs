//! Applies the authentication rules to one client, regardless of its protocol.

use crate::auth_gate::AuthRules;
use crate::certificate::{DistinguishedName, serial_number, subject_and_issuer};
use crate::hba::{CertificateRule, ConnectionRequest, ConnectionSource, Method, Rule};
use crate::ident::RequestedRole;
use crate::login_log::LoginLog;
use crate::tls::version_and_cipher;
use crate::token;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_session::scram;
use redoubt_session::{EncryptionInfo, Instance, LoginSecret, SessionStart};
use rustls::ServerConnection;

/// What is known about a client from its connection: its address, TLS details and operating system user.
#[derive(Clone)]
pub struct ClientInfo {
    /// The client's transport and address.
    pub source: ConnectionSource,
    encryption: Option<EncryptionInfo>,
    certificate_subject: Option<DistinguishedName>,
    /// The client's operating system user, if it runs on this machine.
    pub(crate) peer_uid: Option<u32>,
    /// Whether the client runs as the server's operating system user or as root.
    pub(crate) is_owner: bool,
}

/// How a client that does not use PostgreSQL's protocol, such as an HTTP client, proves its identity.
#[derive(Clone, Copy)]
pub enum AuthProof<'a> {
    /// The client sends a password or a token.
    Password(&'a str),
    /// Instead of a password, the client presents the credential that it got from an earlier successful login.
    EarlierLogin(Credential),
    /// The client signed its request with an access key of the role, which replaces any password. The key may be
    /// limited to the role with this OID.
    AccessKeySignature(Option<Oid>),
}

/// A record of how a login was authenticated. It can open further sessions only while the role, and its password or the
/// token secret, are unchanged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credential {
    method: Method,
    role: Option<Oid>,
    secret_digest: [u8; scram::KEY_BYTES],
}

impl Credential {
    /// The role that logged in.
    pub fn role(&self) -> Option<Oid> {
        self.role
    }
}

impl ClientInfo {
    /// Describes a client without TLS.
    pub fn without_tls(source: ConnectionSource) -> ClientInfo {
        ClientInfo { source, encryption: None, certificate_subject: None, peer_uid: None, is_owner: false }
    }

    /// Describes this client after its TLS handshake.
    pub(crate) fn with_tls(&self, connection: &ServerConnection) -> ClientInfo {
        let mut source = self.source;
        if let ConnectionSource::Host { uses_tls, .. } = &mut source {
            *uses_tls = true;
        }
        let (version, cipher) = version_and_cipher(connection);
        let shown = connection.peer_certificates().and_then(|chain| chain.first());
        let (names, serial) = (shown.and_then(subject_and_issuer), shown.and_then(serial_number));
        let certificate =
            names.as_ref().map(|names| names.each_ref().map(DistinguishedName::to_slash_format));
        let attributes = names
            .as_ref()
            .map(|names| names.each_ref().map(DistinguishedName::attributes))
            .unwrap_or_default();
        let extensions = shown.map(|shown| crate::certificate::extensions(shown)).unwrap_or_default();
        ClientInfo {
            source,
            encryption: Some(EncryptionInfo {
                version,
                cipher,
                subject_and_issuer: certificate,
                serial_number: serial,
                attributes,
                extensions,
            }),
            peer_uid: self.peer_uid,
            is_owner: self.is_owner,
            certificate_subject: names.map(|[subject, _]| subject),
        }
    }

    /// Whether the client uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    /// The operating system's name of the user behind a Unix-domain socket.
    fn peer_os_user(&self) -> Option<String> {
        let account =
            self.peer_uid.and_then(|uid| redoubt_session::run_blocking(|| uzers::get_user_by_uid(uid)))?;
        account.name().to_str().map(String::from)
    }

    /// Returns `SYSTEM_USER` for a successful login.
    pub(crate) fn system_user(&self, method: Method, user: &str) -> Option<String> {
        let identity = match method {
            Method::Trust | Method::Reject => return None,
            Method::Peer => self.peer_os_user()?,
            Method::Cert => self.certificate_subject.as_ref()?.to_rfc2253(),
            Method::ScramSha256 | Method::Md5 | Method::Token | Method::Password | Method::Ldap => {
                user.into()
            }
        };
        Some(format!("{}:{identity}", method.name()))
    }

    pub(crate) fn session_start_info(
        &self,
        parameters: Vec<(String, String)>,
        system_user: Option<String>,
    ) -> SessionStart {
        let server_address = match self.source {
            ConnectionSource::Local => None,
            ConnectionSource::Host { server_address: accepted_on, .. } => {
                accepted_on.map(|server| (server.ip(), server.port()))
            }
        };
        SessionStart {
            parameters,
            client_address: self.source.client_address(),
            server_address,
            system_user,
            encryption: self.encryption.clone(),
            bypasses_login_checks: false,
            ignores_role_setting: false,
            ignores_stored_settings: false,
            is_background: false,
            past_login: None,
            slot: redoubt_session::ConnectionSlot::Ordinary,
            logged_pid: None,
            logged_lines: 0,
        }
    }
}

impl AuthRules {
    /// Finds the matching `pg_hba.conf` rule, and checks the client's certificate against it. Returns the rule, which
    /// determines the remaining authentication.
    pub(crate) fn check_access<'a>(
        &'a self,
        instance: &Instance,
        client_info: &ClientInfo,
        user: &str,
        database: &str,
        log: &mut LoginLog<'a>,
    ) -> PgResult<&'a Rule> {
        log.set_names(user, database);
        let host =
            client_info.source.client_address().map_or("[local]".into(), |(address, _)| address.to_string());
        let encryption = if client_info.is_encrypted() { "SSL encryption" } else { "no encryption" };
        let whom = format!("host \"{host}\", user \"{user}\", database \"{database}\", {encryption}");
        let is_member_of = &|role: &str| instance.is_member_of(user, role);
        let claimed = &RequestedRole { name: user, is_member_of };
        let rule = self.hba.find_rule(&ConnectionRequest {
            source: client_info.source,
            user,
            database,
            is_member_of,
        })?;
        let rule = rule.ok_or_else(|| authorization_error(format!("no pg_hba.conf entry for {whom}")))?;
        let rule = match (&rule.owner_rule, &rule.rds_iam_rule) {
            (Some(trusting), _) if client_info.is_owner => trusting,
            (_, Some(by_token)) if instance.needs_token(user)? => by_token,
            _ => rule,
        };
        if rule.method == Method::Reject {
            return Err(authorization_error(format!("pg_hba.conf rejects connection for {whom}")));
        }
        log.set_rule(rule);
        match rule.method {
            Method::Token if !client_info.source.is_safe_from_eavesdropping() => {
                Err(authorization_error(format!("token authentication requires SSL for {whom}")))
            }
            Method::Peer => self.check_peer_user(client_info, &rule.certificate_rule, claimed).map(|()| rule),
            _ if rule.certificate_rule.is_certificate_required => {
                self.check_certificate(client_info, &rule.certificate_rule, claimed).map(|()| rule)
            }
            _ => Ok(rule),
        }
    }

    fn maps_to_role(
        &self,
        rule: &CertificateRule,
        name: &str,
        claimed: &RequestedRole<'_>,
    ) -> PgResult<bool> {
        rule.ident_map.as_ref().map_or(Ok(name == claimed.name), |map| self.ident.allows(map, name, claimed))
    }

    fn check_peer_user(
        &self,
        visitor: &ClientInfo,
        rule: &CertificateRule,
        claimed: &RequestedRole<'_>,
    ) -> PgResult<()> {
        let user = claimed.name;
        let name = visitor.peer_os_user();
        let name = name.as_deref();
        if name.map_or(Ok(false), |name| self.maps_to_role(rule, name, claimed))? {
            return Ok(());
        }
        tracing::warn!(
            user,
            name,
            map = rule.ident_map,
            "the socket's operating system user is unknown or is not mapped to the role"
        );
        Err(authorization_error(format!("Peer authentication failed for user \"{user}\"")))
    }

    fn check_certificate(
        &self,
        visitor: &ClientInfo,
        rule: &CertificateRule,
        claimed: &RequestedRole<'_>,
    ) -> PgResult<()> {
        let user = claimed.name;
        let subject = visitor
            .certificate_subject
            .as_ref()
            .ok_or_else(|| authorization_error("connection requires a valid client certificate".into()))?;
        let name = if rule.uses_full_subject { Some(subject.to_rfc2253()) } else { subject.common_name() };
        if !rule.must_match_role
            || name.as_ref().map_or(Ok(false), |name| self.maps_to_role(rule, name, claimed))?
        {
            return Ok(());
        }
        tracing::warn!(user, name, map = rule.ident_map, "the certificate's name is not mapped to the role");
        Err(authorization_error(format!("certificate authentication failed for user \"{user}\"")))
    }

    /// Checks a client's password, token or other proof of identity. A role's VALID UNTIL expires its tokens and access
    /// keys just like its password, but does not apply to LDAP.
    ///
    /// This function blocks the thread during an LDAP check, so SQL connections do their LDAP check in their own async
    /// task instead.
    pub(crate) fn check_auth_proof(
        &self,
        instance: &Instance,
        Rule { method, ldap_config, .. }: &Rule,
        user: &str,
        proof: AuthProof<'_>,
    ) -> PgResult<Credential> {
        let method = match proof {
            AuthProof::EarlierLogin(passed)
                if passed.method == *method || !method.needs_password_or_token() =>
            {
                passed.method
            }
            AuthProof::EarlierLogin(_) => {
                return Err(authorization_error(
                    "pg_hba.conf now requires a different authentication method from the one used at login"
                        .into(),
                ));
            }
            _ => *method,
        };
        let found = instance.login_secret(user)?;
        let token_secret = if method == Method::Token { self.look_up_token_secret() } else { None };
        let secret = match method {
            _ if !method.needs_password_or_token() => &[][..],
            Method::Ldap => ldap_config.as_ref().map_or(&[][..], |directory| &directory.options_digest),
            Method::Token => token_secret.as_deref().unwrap_or_default().as_bytes(),
            _ => found.md5.as_ref().map_or(&found.verifier.stored_key[..], String::as_bytes),
        };
        let credential =
            Credential { method, role: found.role, secret_digest: scram::hmac(b"login", &[secret]) };
        let refusal = |what: &str, cause: &str| {
            let message = format!("{what} failed for user \"{user}\": {cause}");
            PgError::report(Severity::Fatal, code::INVALID_PASSWORD, message)
        };
        match proof {
            AuthProof::EarlierLogin(passed) if passed != credential => {
                return Err(refusal(
                    "authentication",
                    "the role or its credentials have changed since the login",
                ));
            }
            AuthProof::EarlierLogin(_) | AuthProof::Password(_) if !method.needs_password_or_token() => {
                return Ok(credential);
            }
            AuthProof::AccessKeySignature(Some(role)) if found.role != Some(role) => {
                return Err(refusal("authentication", "the access key's role was dropped or renamed"));
            }
            AuthProof::EarlierLogin(_) | AuthProof::AccessKeySignature(_) => {}
            AuthProof::Password(given) if method == Method::Token => {
                token::verify_token(token_secret.as_deref(), user, given)
                    .map_err(|cause| refusal("token authentication", cause))?;
            }
            AuthProof::Password(given) => match ldap_config {
                Some(directory) => {
                    let runtime = tokio::runtime::Handle::try_current()
                        .map_err(|error| PgError::internal(error.to_string()))?;
                    runtime.block_on(directory.authenticate(instance, user, given.as_bytes()))?;
                }
                None => check_password(&found, method, user, given)?,
            },
        }
        if found.has_expired && (method != Method::Ldap || matches!(proof, AuthProof::AccessKeySignature(_)))
        {
            Err(refusal("authentication", "the role's VALID UNTIL has passed"))
        } else {
            Ok(credential)
        }
    }

    fn look_up_token_secret(&self) -> Option<String> {
        self.token_secret.as_ref().and_then(redoubt_session::run_blocking)
    }
}

impl Rule {
    /// If this rule has the method `owner`, tells a client whose password was refused how to get one.
    pub(crate) fn explain_refusal(&self, error: PgError) -> PgError {
        if self.owner_rule.is_none() || error.code() != code::INVALID_PASSWORD {
            return error;
        }
        error.detail("Only the server's operating system user and root may connect without a password.").hint(
            "Connect as one of them, and set a password with ALTER ROLE ... PASSWORD or psql's \\password.",
        )
    }
}

fn check_password(found: &LoginSecret, method: Method, user: &str, password: &str) -> PgResult<()> {
    let is_accepted = found.verifier.matches_password(password, token::secrets_match);
    let fits = match found.md5.as_ref().filter(|_| matches!(method, Method::Md5 | Method::Password)) {
        Some(hash) => token::secrets_match(
            format!("md5{hash}").as_bytes(),
            scram::md5_password_hash(password, user.as_bytes()).as_bytes(),
        ),
        None => is_accepted && found.failure_reason.is_none(),
    };
    if fits { Ok(()) } else { Err(crate::authentication::password_failure_error(user)) }
}

pub(crate) fn authorization_error(message: String) -> PgError {
    PgError::report(Severity::Fatal, code::INVALID_AUTHORIZATION_SPECIFICATION, message)
}
