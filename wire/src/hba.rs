//! `pg_hba.conf`: who may connect from where, and how they prove who they are
//! (documentation, "The pg_hba.conf File").

mod address;
pub(crate) mod fields;
pub(crate) mod review;

use crate::ldap::LdapConfig;
use address::AddressMatch;
use fields::{Field, Token};
use redoubt_error::{PgError, PgResult, code};
use redoubt_session::{AccessRule, LineLocation};
use regex_automata::meta::Regex;
use std::cell::OnceCell;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// How a connection reached the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionSource {
    /// The client connected through a Unix-domain socket.
    Local,
    /// The client connected through TCP, with or without TLS.
    Host {
        /// The client's IP address.
        address: IpAddr,
        /// The client's port.
        port: u16,
        /// Whether the connection uses TLS.
        uses_tls: bool,
        /// The server address on which the connection was accepted, if known.
        server_address: Option<SocketAddr>,
    },
}

impl ConnectionSource {
    /// Whether the connection's traffic is safe from eavesdropping on a network.
    pub fn is_safe_from_eavesdropping(self) -> bool {
        match self {
            ConnectionSource::Local => true,
            ConnectionSource::Host { address, uses_tls, .. } => {
                uses_tls || address.to_canonical().is_loopback()
            }
        }
    }

    /// The client's address and port, if it has any.
    pub(crate) fn client_address(self) -> Option<(IpAddr, u16)> {
        match self {
            ConnectionSource::Local => None,
            ConnectionSource::Host { address, port, .. } => Some((address, port)),
        }
    }
}

/// How the client must authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// No authentication is required.
    Trust,
    /// The connection is rejected.
    Reject,
    /// The client authenticates with SCRAM-SHA-256.
    ScramSha256,
    /// SCRAM-SHA-256, or an MD5 challenge for a role whose password is stored as an MD5 hash.
    Md5,
    /// The client's certificate alone authenticates it.
    Cert,
    /// A token from `redoubt ctl token`, sent in place of a password.
    Token,
    /// The password in clear text.
    Password,
    /// The client is authenticated as the operating system user at the other end of the Unix-domain socket.
    Peer,
    /// A password in clear text, which a directory server checks.
    Ldap,
}

const METHODS: [(&str, Method); 9] = [
    ("trust", Method::Trust),
    ("reject", Method::Reject),
    ("scram-sha-256", Method::ScramSha256),
    ("md5", Method::Md5),
    ("cert", Method::Cert),
    ("token", Method::Token),
    ("password", Method::Password),
    ("peer", Method::Peer),
    ("ldap", Method::Ldap),
];

/// The method that is `trust` for the server's operating system user and for root, and `scram-sha-256` for all others.
const OWNER_METHOD: &str = "owner";

impl Method {
    pub(crate) fn name(self) -> &'static str {
        keyword_name(&METHODS, self)
    }

    /// Whether the client has to know a password or a token.
    pub(crate) fn needs_password_or_token(self) -> bool {
        !matches!(self, Method::Trust | Method::Cert | Method::Peer)
    }

    fn parse(kind: ConnectionType, word: &str) -> Result<Method, String> {
        match (word, kind) {
            ("peer" | "ident", ConnectionType::Local) => Ok(Method::Peer),
            (OWNER_METHOD, _) => Ok(Method::ScramSha256),
            ("peer", _) => Err("peer authentication is only supported on local sockets".into()),
            ("ident" | "gss" | "sspi" | "radius" | "pam" | "bsd", _) => {
                Err(format!("authentication method \"{word}\" is not supported yet"))
            }
            _ => lookup_keyword(&METHODS, word)
                .ok_or_else(|| format!("invalid authentication method \"{word}\"")),
        }
    }
}

/// A rule's requirements on the client's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CertificateRule {
    pub is_certificate_required: bool,
    /// Whether the certificate's name must equal the role's name, or be mapped to it.
    pub must_match_role: bool,
    /// Whether the client certificate's whole subject, rather than its common name, is compared with the role name.
    pub uses_full_subject: bool,
    /// The map in `pg_ident.conf` that applies to the certificate's name, or with the `peer` method to the operating
    /// system user.
    pub ident_map: Option<String>,
}

impl CertificateRule {
    fn parse(kind: ConnectionType, method: Method, options: &[String]) -> Result<Self, String> {
        let is_cert = method == Method::Cert;
        let mut rule =
            CertificateRule { is_certificate_required: is_cert, must_match_role: is_cert, ..Self::default() };
        for option in options {
            match option.split_once('=') {
                Some(("clientcert", "verify-full")) => {
                    (rule.is_certificate_required, rule.must_match_role) = (true, true)
                }
                Some(("clientcert", "verify-ca")) if !is_cert => rule.is_certificate_required = true,
                Some(("clientname", name @ ("CN" | "DN"))) => rule.uses_full_subject = name == "DN",
                Some(("map", map)) if is_cert || method == Method::Peer => rule.ident_map = Some(map.into()),
                Some(("clientcert" | "clientname" | "map", _)) => {
                    return Err(format!("authentication option \"{option}\" is not valid here"));
                }
                _ => return Err(format!("authentication option \"{option}\" is not supported yet")),
            }
        }
        if kind != ConnectionType::HostSsl
            && (is_cert || options.iter().any(|option| option.starts_with("client")))
        {
            return Err("client certificates can only be configured for \"hostssl\" rows".into());
        }
        Ok(rule)
    }
}

/// A database name or role name in a rule.
#[derive(Clone, Debug)]
struct NamePattern {
    token: Token,
    pattern: Option<Regex>,
}

/// One rule (line) of `pg_hba.conf`.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub location: LineLocation,
    connection_type: ConnectionType,
    databases: Vec<NamePattern>,
    users: Vec<NamePattern>,
    address: AddressMatch,
    pub method: Method,
    pub certificate_rule: CertificateRule,
    /// The LDAP configuration, for the method `ldap`.
    pub ldap_config: Option<LdapConfig>,
    /// A copy of this rule with the authentication method `token`, for roles that must log in with a token. Present
    /// only if this rule's own method asks for the role's password.
    pub rds_iam_rule: Option<Box<Rule>>,
    /// For the method `owner`: a copy of this rule with the method `trust`, which applies to the server's owner.
    pub owner_rule: Option<Box<Rule>>,
    options: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionType {
    Local,
    Host,
    HostSsl,
    HostNoSsl,
    /// The `hostgssenc` connection type. No connection has GSSAPI encryption, so it matches none, and `hostnogssenc`
    /// matches all TCP connections.
    HostGssEnc,
    HostNoGssEnc,
}

const CONNECTION_TYPES: [(&str, ConnectionType); 6] = [
    ("local", ConnectionType::Local),
    ("host", ConnectionType::Host),
    ("hostssl", ConnectionType::HostSsl),
    ("hostnossl", ConnectionType::HostNoSsl),
    ("hostgssenc", ConnectionType::HostGssEnc),
    ("hostnogssenc", ConnectionType::HostNoGssEnc),
];

/// A connection attempt to match against the rules.
pub(crate) struct ConnectionRequest<'a> {
    pub source: ConnectionSource,
    pub user: &'a str,
    pub database: &'a str,
    /// Returns whether the user is the named role, or a member of it.
    pub is_member_of: &'a dyn Fn(&str) -> PgResult<bool>,
}

/// The rules of a `pg_hba.conf` file. The first one that matches applies.
#[derive(Clone, Debug, Default)]
pub struct HbaRules {
    rules: Vec<Rule>,
}

/// The `pg_hba.conf` of a new data directory. All clients need a password, except the server's owner on this machine.
pub const DEFAULT_HBA_FILE: &str = "\
# The method owner asks for a password, unless the client runs as the server's operating system user or as root.
# A proxy or a pooler that runs as one of them passes that right on to all of its clients.
# TYPE  DATABASE  USER  ADDRESS       METHOD
local   all       all                 owner
host    all       all   127.0.0.1/32  owner
host    all       all   ::1/128       owner
host    all       all   all           scram-sha-256
";

/// Like [`DEFAULT_HBA_FILE`], but over TCP the owner needs a password too.
pub const TCP_PASSWORD_HBA_FILE: &str = "\
# The method owner asks for a password, unless the client runs as the server's operating system user or as root.
# TYPE  DATABASE  USER  ADDRESS       METHOD
local   all       all                 owner
host    all       all   all           scram-sha-256
";

impl HbaRules {
    /// Parses a file's text, resolving the files that it names relative to `directory`. An error is one sentence that
    /// names the line.
    pub fn parse(text: &str, directory: &Path) -> Result<Self, String> {
        let rules = parse_rules(text, directory)
            .map(|(place, rule)| rule.map_err(|error| format!("{place}: {error}")));
        Ok(HbaRules { rules: rules.collect::<Result<_, _>>()? })
    }

    /// Describes each line of a file's text, for `pg_hba_file_rules`.
    pub fn describe(text: &str, directory: &Path) -> Vec<(LineLocation, Result<AccessRule, String>)> {
        parse_rules(text, directory).map(|(place, rule)| (place, rule.map(Rule::describe))).collect()
    }

    /// Returns the first matching rule. If there is none, the connection must be rejected.
    pub(crate) fn find_rule(&self, request: &ConnectionRequest<'_>) -> PgResult<Option<&Rule>> {
        let client_name = OnceCell::new();
        for rule in &self.rules {
            if rule.matches_names(request)? && rule.matches_source(request.source, &client_name)? {
                return Ok(Some(rule));
            }
        }
        Ok(None)
    }
}

impl Rule {
    fn parse(fields: Vec<Field>, location: &LineLocation, directory: &Path) -> Result<Rule, String> {
        let expand = |field| fields::expand_file_references(field, directory, 0, &mut |_, _| {});
        let rest = &mut fields.into_iter().map(expand).collect::<Result<Vec<_>, _>>()?.into_iter();
        let kind = next_word(rest, "connection type")?;
        let connection_type = lookup_keyword(&CONNECTION_TYPES, &kind)
            .ok_or_else(|| format!("invalid connection type \"{kind}\""))?;
        let mut names = |what: &str| {
            let names = rest.next().ok_or_else(|| format!("end-of-line before {what} specification"))?;
            names
                .into_iter()
                .map(|token| Ok(NamePattern { pattern: token.compile_regex()?, token }))
                .collect::<Result<Vec<_>, String>>()
        };
        let (databases, users) = (names("database")?, names("role")?);
        let address = match connection_type {
            ConnectionType::Local => AddressMatch::All,
            _ => AddressMatch::parse(&next_token(rest, "IP address specification")?, || {
                next_word(rest, "netmask specification")
            })?,
        };
        let method_name = next_word(rest, "authentication method")?;
        let method = Method::parse(connection_type, &method_name)?;
        let options: Vec<String> = rest.flatten().map(|option| option.text).collect();
        let (of_ldap, others): (Vec<_>, Vec<_>) =
            options.iter().cloned().partition(|option| option.starts_with("ldap"));
        if let Some(name) =
            of_ldap.first().and_then(|option| option.split('=').next()).filter(|_| method != Method::Ldap)
        {
            return Err(format!(
                "authentication option \"{name}\" is only valid for authentication methods ldap"
            ));
        }
        let ldap_config = (method == Method::Ldap).then(|| LdapConfig::parse(&of_ldap)).transpose()?;
        let certificate_rule = CertificateRule::parse(connection_type, method, &others)?;
        let rule = Rule {
            location: location.clone(),
            connection_type,
            databases,
            users,
            address,
            method,
            certificate_rule,
            ldap_config,
            rds_iam_rule: None,
            owner_rule: None,
            options,
        };
        let asks_password = matches!(method, Method::ScramSha256 | Method::Md5 | Method::Password);
        let with_method = |method| Box::new(Rule { method, ..rule.clone() });
        let rds_iam_rule = asks_password.then(|| with_method(Method::Token));
        let owner_rule = (method_name == OWNER_METHOD).then(|| with_method(Method::Trust));
        Ok(Rule { rds_iam_rule, owner_rule, ..rule })
    }

    fn describe(self) -> AccessRule {
        let (address, netmask) = self.address.describe();
        let texts = |names: Vec<NamePattern>| names.into_iter().map(|name| name.token.text).collect();
        AccessRule {
            connection_type: keyword_name(&CONNECTION_TYPES, self.connection_type),
            databases: texts(self.databases),
            users: texts(self.users),
            address: (self.connection_type != ConnectionType::Local).then_some(address),
            netmask,
            method: if self.owner_rule.is_some() { OWNER_METHOD } else { self.method.name() },
            options: self.options,
        }
    }

    fn matches_source(
        &self,
        origin: ConnectionSource,
        client_name: &OnceCell<Option<String>>,
    ) -> PgResult<bool> {
        match (self.connection_type, origin) {
            (ConnectionType::Local, ConnectionSource::Local) => Ok(true),
            (ConnectionType::Host | ConnectionType::HostNoGssEnc, ConnectionSource::Host { address, .. })
            | (ConnectionType::HostSsl, ConnectionSource::Host { address, uses_tls: true, .. })
            | (ConnectionType::HostNoSsl, ConnectionSource::Host { address, uses_tls: false, .. }) => {
                self.address.contains(address, client_name).map_err(|error| {
                    PgError::new(code::IO_ERROR, format!("error enumerating network interfaces: {error}"))
                })
            }
            _ => Ok(false),
        }
    }

    /// Whether the rule matches the request's database and user.
    fn matches_names(&self, request: &ConnectionRequest<'_>) -> PgResult<bool> {
        let is_database = |name: &Token| match (name.text.as_str(), name.is_quoted) {
            ("all", false) => Ok(true),
            ("sameuser", false) => Ok(request.user == request.database),
            ("samerole" | "samegroup", false) => (request.is_member_of)(request.database),
            // This keyword means physical replication, which is not offered to any client.
            ("replication", false) => Ok(false),
            (other, _) => Ok(other == request.database),
        };
        let is_user = |name: &Token| match name.as_keyword().and_then(|text| text.strip_prefix('+')) {
            Some(group) => (request.is_member_of)(group),
            None => Ok(name.as_keyword() == Some("all") || name.text == request.user),
        };
        Ok(any_name_matches(&self.databases, request.database, is_database)?
            && any_name_matches(&self.users, request.user, is_user)?)
    }
}

fn parse_rules(text: &str, directory: &Path) -> impl Iterator<Item = (LineLocation, Result<Rule, String>)> {
    crate::includes::read_records(text, directory, fields::tokenize_records).into_iter().map(
        move |(place, fields)| {
            let directory = place.included_file.as_deref().and_then(Path::parent).unwrap_or(directory);
            let rule = fields.and_then(|fields| Rule::parse(fields, &place, directory));
            (place, rule)
        },
    )
}

fn any_name_matches(
    names: &[NamePattern],
    requested: &str,
    matches: impl Fn(&Token) -> PgResult<bool>,
) -> PgResult<bool> {
    names.iter().try_fold(false, |found, name| match &name.pattern {
        Some(pattern) => Ok(found || pattern.is_match(requested)),
        None => Ok(found || matches(&name.token)?),
    })
}

fn next_word(fields: &mut impl Iterator<Item = Field>, what: &str) -> Result<String, String> {
    next_token(fields, what).map(|token| token.text)
}

fn next_token(fields: &mut impl Iterator<Item = Field>, what: &str) -> Result<Token, String> {
    match fields.next().as_deref() {
        Some([token]) => Ok(token.clone()),
        Some([_, _, ..]) => Err(format!("multiple values specified for {what}")),
        _ => Err(format!("end-of-line before {what}")),
    }
}

fn lookup_keyword<T: Copy>(table: &[(&str, T)], word: &str) -> Option<T> {
    table.iter().find(|(name, _)| *name == word).map(|(_, value)| *value)
}

fn keyword_name<T: Copy + PartialEq>(table: &[(&'static str, T)], value: T) -> &'static str {
    table.iter().find(|(_, known)| *known == value).expect("each value has a name").0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<HbaRules, String> {
        HbaRules::parse(text, Path::new("."))
    }

    impl HbaRules {
        fn matching_method(&self, source: ConnectionSource, user: &str, database: &str) -> Option<Method> {
            let request = ConnectionRequest { source, user, database, is_member_of: &|_| Ok(false) };
            self.find_rule(&request).expect("nothing is looked up").map(|rule| rule.method)
        }
    }

    #[test]
    fn the_first_matching_hba_rule_wins() {
        let rules = parse("local all all trust\nhost all all 127.0.0.1/32 trust\nhost all all ::1/128 trust\nhost all all all scram-sha-256").expect("valid");
        let host = |address: &str| ConnectionSource::Host {
            address: address.parse().expect("an address"),
            port: 1,
            uses_tls: false,
            server_address: None,
        };
        let check =
            |origin, expect| assert_eq!(rules.matching_method(origin, "u", "d"), expect, "{origin:?}");
        check(ConnectionSource::Local, Some(Method::Trust));
        check(host("127.0.0.1"), Some(Method::Trust));
        check(host("::ffff:127.0.0.1"), Some(Method::Trust));
        check(host("127.0.0.2"), Some(Method::ScramSha256));
        check(host("::1"), Some(Method::Trust));
        check(host("10.1.2.3"), Some(Method::ScramSha256));
    }

    #[test]
    fn rules_match_names_and_networks_and_report_errors() {
        let rules =
            parse("hostssl all bob 10.0.0.0/8 reject\nhost sameuser all 10.0.0.0 255.0.0.0 trust # c\n")
                .expect("valid");
        let host = |uses_tls| ConnectionSource::Host {
            address: "10.200.0.1".parse().expect("an address"),
            port: 1,
            uses_tls,
            server_address: None,
        };
        assert_eq!(rules.matching_method(host(true), "bob", "bob"), Some(Method::Reject));
        assert_eq!(rules.matching_method(host(false), "bob", "bob"), Some(Method::Trust));
        assert_eq!(rules.matching_method(host(false), "bob", "other"), None);
        assert_eq!(rules.matching_method(ConnectionSource::Local, "bob", "bob"), None);
        let error = |text: &str| parse(text).expect_err(text);
        assert_eq!(
            error("\nhost all all all radius"),
            "line 2: authentication method \"radius\" is not supported yet"
        );
        assert_eq!(
            error("host all all 10.0.0.0/33 trust"),
            "line 1: invalid CIDR mask in address \"10.0.0.0/33\""
        );
        assert_eq!(error("socket all all trust"), "line 1: invalid connection type \"socket\"");
        assert_eq!(error("local all all"), "line 1: end-of-line before authentication method");
    }

    #[test]
    fn lines_are_read_as_in_postgresql() {
        let source = ConnectionSource::Host {
            address: [127, 0, 0, 1].into(),
            port: 1,
            uses_tls: false,
            server_address: None,
        };
        for (text, user, admits) in [
            ("# off \\\nhost all all all trust", "u", false),
            ("# off \\\r\nhost all all all trust", "u", false),
            ("# on \\ \nhost all all all trust", "u", true),
            ("# on \\\\\n\nhost all all all trust", "u", true),
            ("host all \"all\" all trust", "u", false),
            ("host all \"all\" all trust", "all", true),
            ("host \"all\" all all trust", "u", false),
            ("host \"sameuser\" all all trust", "d", false),
            ("host all all \"all\" trust", "u", false),
            ("host all all \"samehost\" trust", "u", false),
            ("host all a,\u{a0}u all trust", "u", false),
            ("host all @ all trust", "@", true),
        ] {
            let method = parse(text).expect(text).matching_method(source, user, "d");
            assert_eq!(method.is_some(), admits, "{text}");
        }
        let error = parse("host all all ::1 255.0.0.0 trust").expect_err("the families differ");
        assert_eq!(error, "line 1: IP address and mask do not match");
    }

    #[test]
    fn hba_lines_are_described_as_rules_or_errors() {
        let text = "# nothing\nlocal all all trust\nhost a,b c 10.0.0.0/9 reject\nhost all all all radius\n\
                    hostssl all all ::1/128 scram-sha-256\n";
        let shown: Vec<String> = HbaRules::describe(text, Path::new("."))
            .into_iter()
            .map(|(place, rule)| match rule {
                Ok(rule) => format!(
                    "{} {} {:?} {:?} {:?} {:?} {}",
                    place.line,
                    rule.connection_type,
                    rule.databases,
                    rule.users,
                    rule.address,
                    rule.netmask,
                    rule.method
                ),
                Err(error) => format!("{} {error}", place.line),
            })
            .collect();
        assert_eq!(
            shown,
            [
                r#"2 local ["all"] ["all"] None None trust"#,
                r#"3 host ["a", "b"] ["c"] Some("10.0.0.0") Some("255.128.0.0") reject"#,
                r#"4 authentication method "radius" is not supported yet"#,
                r#"5 hostssl ["all"] ["all"] Some("::1") Some("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff") scram-sha-256"#,
            ]
        );
    }
}
