//! Tests logins with client certificates and tokens, through psql.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use std::fs;
use std::os::unix::fs::PermissionsExt;

type CertificateAuthority = CertifiedIssuer<'static, KeyPair>;

fn log_in(server: &Server, more: &str) -> String {
    let place = format!("host=127.0.0.1 port={} dbname=postgres {more}", server.port);
    let sql = "SELECT 'in', client_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    combined_output(Command::new("psql").current_dir(&server.dir).args(["-XwAtc", sql, &place]))
}

pub(super) fn certificate_params(common_name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "A, B");
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters
}

pub(super) fn create_authority() -> CertificateAuthority {
    let mut parameters = certificate_params("authority");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

pub(super) fn issue_certificate(
    server: &Server,
    file: &str,
    parameters: CertificateParams,
    by: &CertificateAuthority,
) {
    let (key, path) = (KeyPair::generate().unwrap(), server.dir.join(format!("{file}.key")));
    fs::write(path.with_extension("crt"), parameters.signed_by(&key, by).unwrap().pem()).unwrap();
    fs::write(&path, key.serialize_pem()).unwrap();
    fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
}

fn start_with_certificates() -> Server {
    let (server, ours) = (start(&[&format!("redoubt.data_api_port={}", unused_port())]), create_authority());
    let (past, future) = (rcgen::date_time_ymd(2001, 1, 1), rcgen::date_time_ymd(3001, 1, 1));
    let (mut expired, mut revoked) = (certificate_params("ann"), certificate_params("ann"));
    (expired.not_after, revoked.serial_number) = (past, Some(7.into()));
    for (file, parameters) in [
        ("server", certificate_params("server")),
        ("ann", certificate_params("ann")),
        ("mail", certificate_params("bob@example.org")),
        ("expired", expired),
        ("revoked", revoked),
    ] {
        issue_certificate(&server, file, parameters, &ours);
    }
    issue_certificate(&server, "foreign", certificate_params("ann"), &create_authority());
    let entry = rcgen::RevokedCertParams {
        serial_number: 7.into(),
        revocation_time: past,
        reason_code: None,
        invalidity_date: None,
    };
    let list = rcgen::CertificateRevocationListParams {
        this_update: past,
        next_update: future,
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![entry],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    for (file, text) in [
        ("root.crl", &*list.signed_by(&ours).unwrap().pem().unwrap()),
        ("root.crt", &ours.pem()),
        ("postgresql.conf", "ssl = on\nssl_ca_file = 'root.crt'\nssl_crl_file = 'root.crl'"),
        ("pg_ident.conf", "mail /^(.*)@example\\.org$ \\1 # by address\nwhole \"CN=ann,O=A\\, B\" bob"),
    ] {
        fs::write(server.dir.join(file), text).unwrap();
    }
    server.psql("CREATE ROLE ann LOGIN PASSWORD 'x'; CREATE ROLE bob LOGIN");
    server
}

#[test]
fn certificates_authenticate_roles() {
    let (server, failed) = (start_with_certificates(), "certificate authentication failed");
    for (rule, user, file, expect) in [
        ("cert", "ann", "ann", "in|/O=A, B/CN=ann"),
        ("cert", "bob", "ann", failed),
        ("cert", "ann", "none", "requires a valid client certificate"),
        ("cert", "ann", "foreign", "SSL"),
        ("cert", "ann", "expired", "SSL"),
        ("cert", "ann", "revoked", "SSL"),
        ("cert map=mail", "bob", "mail", "in|"),
        ("cert map=mail", "ann", "mail", failed),
        ("cert map=mail", "ann", "ann", failed),
        ("cert map=whole clientname=DN", "bob", "ann", "in|"),
        ("cert map=whole", "bob", "mail", failed),
        ("trust clientcert=verify-ca", "bob", "ann", "in|"),
        ("trust clientcert=verify-ca", "bob", "none", "requires a valid"),
        ("trust clientcert=verify-full", "bob", "ann", failed),
        ("md5 clientcert=verify-full", "ann", "ann", "no password supplied"),
        ("md5 clientcert=verify-full", "ann password=x", "ann", "in|"),
    ] {
        set_hba_rules(&server, &format!("hostssl all all all {rule}"));
        let answer =
            log_in(&server, &format!("sslmode=require user={user} sslcert={file}.crt sslkey={file}.key"));
        // The connection may close before the alert of a failed handshake arrives.
        assert_contains(&answer.replace("server closed the connection", "SSL"), expect);
    }
    assert_eq!(
        server.psql("SELECT options FROM pg_hba_file_rules WHERE line_number = 2"),
        "{clientcert=verify-full}"
    );
    assert_eq!(server.psql("SELECT pg_username FROM pg_ident_file_mappings"), "\\1\nbob");

    let mut caller = data_api::DataApiClient::new(&server, "ann");
    caller.url = caller.url.replace("http", "https");
    let [root, certificate, key] =
        ["root.crt", "ann.crt", "ann.key"].map(|file| server.dir.join(file).display().to_string());
    let arguments =
        ["-d", r#"{"sql": "SELECT 1"}"#, "--cacert", &root, "--cert", &certificate, "--key", &key];
    caller.send("Execute", &arguments).unwrap();
    assert_contains(
        &caller.send("Execute", &arguments[..4]).unwrap_err(),
        "requires a valid client certificate",
    );
}

#[test]
fn sslinfo_shows_the_clients_certificate() {
    let (server, ours, mut parameters) = (start(&[]), create_authority(), certificate_params("ann"));
    parameters.serial_number = Some(258.into());
    parameters.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 42]), "Ann");
    parameters.key_usages =
        vec![rcgen::KeyUsagePurpose::DigitalSignature, rcgen::KeyUsagePurpose::KeyAgreement];
    parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    issue_certificate(&server, "ann", parameters, &ours);
    issue_certificate(&server, "server", certificate_params("server"), &ours);
    fs::write(server.dir.join("root.crt"), ours.pem()).unwrap();
    server.psql("CREATE EXTENSION sslinfo");
    let server = Server::start_with(&server.kill(), unused_port(), &["-cssl=on", "-cssl_ca_file=root.crt"]);
    let (facts, port) = (
        "ssl_is_used(), ssl_version(), ssl_client_cert_present(), ssl_client_serial(), ssl_issuer_dn()",
        server.port,
    );
    for (file, list, expect) in [
        ("none", facts, "t|TLSv1.3|f||"),
        ("ann", facts, "t|TLSv1.3|t|258|/O=A, B/CN=authority"),
        ("ann", "ssl_cipher() = cipher, ssl_client_dn() = client_dn FROM pg_stat_ssl WHERE ssl", "t|t"),
        (
            "ann",
            "ssl_client_dn_field('commonName'), ssl_client_dn_field('GN'), ssl_issuer_field('L'), ssl_issuer_field('CN')",
            "ann|Ann||authority",
        ),
        ("ann", "ssl_issuer_field('x')", "invalid X.509 field name"),
        (
            "ann",
            "* FROM ssl_extension_info() ORDER BY 1",
            "extendedKeyUsage|TLS Web Client Authentication|f\nkeyUsage|Digital Signature, Key Agreement|t\nsubjectAltName|IP Address:127.0.0.1|f",
        ),
    ] {
        let place = format!(
            "host=127.0.0.1 port={port} user=postgres sslmode=require sslcert={file}.crt sslkey={file}.key"
        );
        assert_contains(
            &combined_output(Command::new("psql").current_dir(&server.dir).args([
                "-XwAtc",
                &format!("SELECT {list}"),
                &place,
            ])),
            expect,
        );
    }
}

#[test]
fn tokens_are_valid_for_one_role_and_a_short_time() {
    let server = start(&[]);
    server.psql("CREATE ROLE ann LOGIN PASSWORD 'x'; CREATE ROLE bob LOGIN");
    set_hba_rules(&server, "host all all all token");
    let (token, brief) = (run_ctl(&server, "token ann"), run_ctl(&server, "token ann --lifetime-s 1"));
    let server = Server::start(&server.kill());
    let with = |user: &str, token: &str| log_in(&server, &format!("user={user} password={token}"));
    assert_eq!(with("ann", &token), "in|");
    assert_contains(&with("ann", "x"), "not a token");
    assert_contains(&with("bob", &token), "signature does not match");
    assert_contains(&with("ann", &token.replacen('.', ".9", 1)), "signature does not match");
    wait(|| with("ann", &brief).contains("the token has expired"));
    run_ctl(&server, "token --revoke-all");
    assert_contains(&with("ann", &token), "signature does not match");
}
