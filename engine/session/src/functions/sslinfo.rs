//! The functions of the `sslinfo` extension.

use super::activity::serial_number;
use super::objects::results;
use super::{FunctionTable, SetFunctionTable, session_functions, session_sets, text_or_null};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::session_info::EncryptionInfo;

const SUBJECT: usize = 0;
const ISSUER: usize = 1;

/// The accepted names of each X.509 field. The first is its label in a distinguished name, which for rare fields is the
/// OID in hexadecimal.
const FIELDS: &[&[&str]] = &[
    &["C", "countryName"],
    &["CN", "commonName"],
    &["DC", "domainComponent"],
    &["L", "localityName"],
    &["O", "organizationName"],
    &["OU", "organizationalUnitName"],
    &["ST", "stateOrProvinceName"],
    &["UID", "userId"],
    &["emailAddress"],
    &["serialNumber"],
    &["550404", "SN", "surname"],
    &["550409", "street", "streetAddress"],
    &["55040c", "title"],
    &["55040d", "description"],
    &["550411", "postalCode"],
    &["550429", "name"],
    &["55042a", "GN", "givenName"],
    &["55042b", "initials"],
    &["55042c", "generationQualifier"],
    &["55042d", "x500UniqueIdentifier"],
    &["55042e", "dnQualifier"],
    &["550441", "pseudonym"],
    &["550448", "role"],
];

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "sslinfo:is_used": |env, _, _| Ok(Datum::Bool(tls(env).is_some()));
    "sslinfo:version": |env, _, _| Ok(text_or_null(tls(env).map(|tls| &*tls.version)));
    "sslinfo:cipher": |env, _, _| Ok(text_or_null(tls(env).map(|tls| &*tls.cipher)));
    "sslinfo:client_cert_present": |env, _, _| Ok(Datum::Bool(serial(env).is_some()));
    "sslinfo:client_serial": |env, _, _| serial(env).map_or(Ok(Datum::Null), serial_number);
    "sslinfo:client_dn": |env, _, _| Ok(text_or_null(name(env, SUBJECT)));
    "sslinfo:issuer_dn": |env, _, _| Ok(text_or_null(name(env, ISSUER)));
    "sslinfo:client_dn_field": |env, _, args| field(env, SUBJECT, args[0].as_str()?);
    "sslinfo:issuer_field": |env, _, args| field(env, ISSUER, args[0].as_str()?);
};

pub(super) const SET_FUNCTIONS: SetFunctionTable = session_sets! {
    "sslinfo:extension_info": |env, call, _| {
        let all = tls(env).into_iter().flat_map(|tls| tls.extensions.iter().cloned());
        results(env, call, all.map(|(name, value, critical)| vec![Datum::text(name), Datum::text(value), Datum::Bool(critical)]).collect())
    };
};

fn tls<'a>(env: &Env<'a>) -> Option<&'a EncryptionInfo> {
    env.session_info.encryption.as_deref()
}

fn serial<'a>(env: &Env<'a>) -> Option<&'a [u8]> {
    tls(env)?.serial.as_deref()
}

fn name<'a>(env: &Env<'a>, name_kind: usize) -> Option<&'a str> {
    Some(&tls(env)?.certificate.as_ref()?[name_kind])
}

fn field(env: &Env<'_>, name_kind: usize, name: &str) -> PgResult<Datum> {
    let Some(tls) = tls(env).filter(|tls| tls.certificate.is_some()) else { return Ok(Datum::Null) };
    let unknown =
        || PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid X.509 field name: \"{name}\""));
    let names = FIELDS.iter().find(|names| names.contains(&name)).ok_or_else(unknown)?;
    Ok(text_or_null(
        tls.attributes[name_kind].iter().find(|(label, _)| label == names[0]).map(|(_, value)| &**value),
    ))
}
