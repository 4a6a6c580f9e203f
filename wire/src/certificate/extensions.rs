//! Describes a certificate's extensions for `sslinfo`. Common ones use OpenSSL's wording, and others are shown by OID
//! with a hexadecimal value.

use std::net::{Ipv4Addr, Ipv6Addr};
use x509_cert::der::Decode;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName,
    SubjectKeyIdentifier,
};

/// The names of the key usages, in bit order.
const KEY_USAGES: [&str; 9] = [
    "Digital Signature",
    "Non Repudiation",
    "Key Encipherment",
    "Data Encipherment",
    "Key Agreement",
    "Certificate Sign",
    "CRL Sign",
    "Encipher Only",
    "Decipher Only",
];

/// Returns each extension's name, value, and whether it is critical.
pub(crate) fn extensions(certificate: &[u8]) -> Vec<(String, String, bool)> {
    let Some(parsed) = super::parse(certificate) else { return Vec::new() };
    let row = |Extension { extn_id, critical, extn_value }: &Extension| {
        let (number, bytes) = (extn_id.to_string(), extn_value.as_bytes());
        match describe_extension(&number, bytes) {
            Some((name, parts)) => (name.into(), parts.join(", ").replace('\0', "\\0"), *critical),
            None => (number, format_hex(bytes), *critical),
        }
    };
    parsed.tbs_certificate().extensions().into_iter().flatten().map(row).collect()
}

fn describe_extension(number: &str, bytes: &[u8]) -> Option<(&'static str, Vec<String>)> {
    Some(match number.strip_prefix("2.5.29.")? {
        "14" => (
            "subjectKeyIdentifier",
            vec![format_hex(SubjectKeyIdentifier::from_der(bytes).ok()?.0.as_bytes())],
        ),
        "15" => {
            let bits = KeyUsage::from_der(bytes).ok()?.0.bits();
            let set = KEY_USAGES.iter().enumerate().filter(|(bit, _)| bits & (1 << bit) != 0);
            ("keyUsage", set.map(|(_, name)| (*name).into()).collect())
        }
        "17" => (
            "subjectAltName",
            SubjectAltName::from_der(bytes)
                .ok()?
                .0
                .iter()
                .map(format_subject_alt_name)
                .collect::<Option<_>>()?,
        ),
        "19" => {
            let BasicConstraints { ca, path_len_constraint } = BasicConstraints::from_der(bytes).ok()?;
            let mut parts = vec![format!("CA:{ca}").to_uppercase()];
            parts.extend(path_len_constraint.map(|length| format!("pathlen:{length}")));
            ("basicConstraints", parts)
        }
        "35" => (
            "authorityKeyIdentifier",
            vec![format_hex(AuthorityKeyIdentifier::from_der(bytes).ok()?.key_identifier?.as_bytes())],
        ),
        "37" => (
            "extendedKeyUsage",
            ExtendedKeyUsage::from_der(bytes)
                .ok()?
                .0
                .iter()
                .map(|oid| key_purpose_name(&oid.to_string()).into())
                .collect(),
        ),
        _ => return None,
    })
}

fn format_subject_alt_name(name: &GeneralName) -> Option<String> {
    Some(match name {
        GeneralName::DnsName(name) => format!("DNS:{name}"),
        GeneralName::Rfc822Name(name) => format!("email:{name}"),
        GeneralName::UniformResourceIdentifier(name) => format!("URI:{name}"),
        GeneralName::IpAddress(address) => match <[u8; 4]>::try_from(address.as_bytes()) {
            Ok(bytes) => format!("IP Address:{}", Ipv4Addr::from(bytes)),
            Err(_) => {
                let groups = Ipv6Addr::from(<[u8; 16]>::try_from(address.as_bytes()).ok()?).segments();
                format!("IP Address:{}", groups.map(|group| format!("{group:X}")).join(":"))
            }
        },
        _ => return None,
    })
}

fn key_purpose_name(number: &str) -> &str {
    match number.strip_prefix("1.3.6.1.5.5.7.3.") {
        Some("1") => "TLS Web Server Authentication",
        Some("2") => "TLS Web Client Authentication",
        Some("3") => "Code Signing",
        Some("4") => "E-mail Protection",
        _ => number,
    }
}

fn format_hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02X}"))).join(":")
}
