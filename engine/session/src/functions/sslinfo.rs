//! The functions of the `sslinfo` extension.

use super::activity::certificate_serial_datum;
use super::objects::output_rows;
use super::{FunctionTable, SrfTable, session_functions, session_srfs, text_or_null};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::session_info::EncryptionInfo;

const SUBJECT_NAME_INDEX: usize = 0;
const ISSUER_NAME_INDEX: usize = 1;

/// The accepted names of each X.509 field. A field's first name is its label in a distinguished name; for rare fields,
/// that label is the OID in hexadecimal.
const X509_FIELD_NAMES: &[&[&str]] = &[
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
    "sslinfo:is_used": |env, _, _| Ok(Datum::Bool(tls_info(env).is_some()));
    "sslinfo:version": |env, _, _| Ok(text_or_null(tls_info(env).map(|tls| &*tls.version)));
    "sslinfo:cipher": |env, _, _| Ok(text_or_null(tls_info(env).map(|tls| &*tls.cipher)));
    "sslinfo:client_cert_present": |env, _, _| Ok(Datum::Bool(certificate_serial(env).is_some()));
    "sslinfo:client_serial": |env, _, _| certificate_serial(env).map_or(Ok(Datum::Null), certificate_serial_datum);
    "sslinfo:client_dn": |env, _, _| Ok(text_or_null(distinguished_name(env, SUBJECT_NAME_INDEX)));
    "sslinfo:issuer_dn": |env, _, _| Ok(text_or_null(distinguished_name(env, ISSUER_NAME_INDEX)));
    "sslinfo:client_dn_field": |env, _, args| distinguished_name_field(env, SUBJECT_NAME_INDEX, args[0].as_str()?);
    "sslinfo:issuer_field": |env, _, args| distinguished_name_field(env, ISSUER_NAME_INDEX, args[0].as_str()?);
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "sslinfo:extension_info": |env, call, _| {
        let all = tls_info(env).into_iter().flat_map(|tls| tls.extensions.iter().cloned());
        output_rows(env, call, all.map(|(name, value, critical)| vec![Datum::text(name), Datum::text(value), Datum::Bool(critical)]).collect())
    };
};

fn tls_info<'a>(env: &Env<'a>) -> Option<&'a EncryptionInfo> {
    env.session_info.encryption.as_deref()
}

fn certificate_serial<'a>(env: &Env<'a>) -> Option<&'a [u8]> {
    tls_info(env)?.serial_number.as_deref()
}

fn distinguished_name<'a>(env: &Env<'a>, name_kind: usize) -> Option<&'a str> {
    Some(&tls_info(env)?.subject_and_issuer.as_ref()?[name_kind])
}

fn distinguished_name_field(env: &Env<'_>, name_kind: usize, name: &str) -> PgResult<Datum> {
    let Some(tls) = tls_info(env).filter(|tls| tls.subject_and_issuer.is_some()) else {
        return Ok(Datum::Null);
    };
    let unknown =
        || PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid X.509 field name: \"{name}\""));
    let names = X509_FIELD_NAMES.iter().find(|names| names.contains(&name)).ok_or_else(unknown)?;
    Ok(text_or_null(
        tls.attributes[name_kind].iter().find(|(label, _)| label == names[0]).map(|(_, value)| &**value),
    ))
}
