//! Reads the names in a client's certificate, which the TLS handshake has already verified.

mod extensions;

pub(crate) use extensions::extensions;
use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::{Decode, Tag, Tagged};

const STRING_TAGS: [Tag; 4] = [Tag::Utf8String, Tag::PrintableString, Tag::TeletexString, Tag::Ia5String];

/// Parses a certificate without enforcing RFC 5280's limits, such as the one on serial numbers. Validating the
/// certificate is left to the TLS handshake.
pub(crate) fn parse(certificate: &[u8]) -> Option<CertificateInner<Raw>> {
    CertificateInner::from_der(certificate).ok()
}

/// A distinguished name: its components, most general first, each with its attributes.
#[derive(Clone)]
pub(crate) struct DistinguishedName(Vec<Vec<(String, String)>>);

/// Returns the certificate's subject and issuer. Returns `None` if the names are not text; the client is then treated
/// as having no certificate.
pub(crate) fn subject_and_issuer(certificate: &CertificateDer<'_>) -> Option<[DistinguishedName; 2]> {
    let parsed = parse(certificate)?;
    Some([
        DistinguishedName::from_x509(parsed.tbs_certificate().subject())?,
        DistinguishedName::from_x509(parsed.tbs_certificate().issuer())?,
    ])
}

/// The serial number, most significant byte first.
pub(crate) fn serial_number(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    Some(parse(certificate)?.tbs_certificate().serial_number().as_bytes().to_vec())
}

impl DistinguishedName {
    fn from_x509(name: &x509_cert::name::Name) -> Option<DistinguishedName> {
        let attribute = |AttributeTypeAndValue { oid, value }: &AttributeTypeAndValue| {
            let text = str::from_utf8(value.value()).ok()?;
            (STRING_TAGS.contains(&value.tag()) && !text.contains('\0'))
                .then(|| (attribute_label(oid.as_bytes()), text.to_owned()))
        };
        name.iter_rdn()
            .map(|part| part.iter().map(attribute).collect())
            .collect::<Option<_>>()
            .map(DistinguishedName)
    }

    pub(crate) fn common_name(&self) -> Option<String> {
        self.0.iter().flatten().find(|(label, _)| label == "CN").map(|(_, value)| value.clone())
    }

    pub(crate) fn attributes(&self) -> Vec<(String, String)> {
        self.0.concat()
    }

    /// Formats the name as `pg_stat_ssl` shows it.
    pub(crate) fn to_slash_format(&self) -> String {
        self.0.iter().flatten().map(|(label, value)| format!("/{label}={value}")).collect()
    }

    /// Formats the name according to RFC 2253, which is the form that `clientname=DN` compares.
    pub(crate) fn to_rfc2253(&self) -> String {
        let attribute = |(label, value): &(String, String)| format!("{label}={}", escape_value(value));
        let parts =
            self.0.iter().rev().map(|part| Vec::from_iter(part.iter().rev().map(attribute)).join("+"));
        Vec::from_iter(parts).join(",")
    }
}

fn escape_value(value: &str) -> String {
    let escape = |(at, byte): (usize, u8)| match char::from(byte) {
        c if ",+\"\\<>;".contains(c) || at == 0 && "# ".contains(c) || at + 1 == value.len() && c == ' ' => {
            format!("\\{c}")
        }
        c @ ' '..='~' => c.into(),
        _ => format!("\\{byte:02X}"),
    };
    value.bytes().enumerate().map(escape).collect()
}

fn attribute_label(identifier: &[u8]) -> String {
    String::from(match identifier {
        [85, 4, 3] => "CN",
        [85, 4, 5] => "serialNumber",
        [85, 4, 6] => "C",
        [85, 4, 7] => "L",
        [85, 4, 8] => "ST",
        [85, 4, 10] => "O",
        [85, 4, 11] => "OU",
        [9, 146, 38, 137, 147, 242, 44, 100, 1, 1] => "UID",
        [9, 146, 38, 137, 147, 242, 44, 100, 1, 25] => "DC",
        [42, 134, 72, 134, 247, 13, 1, 9, 1] => "emailAddress",
        other => return hex::encode(other),
    })
}
