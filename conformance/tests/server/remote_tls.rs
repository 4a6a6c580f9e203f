//! Tests that TLS to another server succeeds and fails where it does for libpq.

use redoubt_conformance::{Server, openssl_path, scratch_dir, unused_port};
use std::fs;
use std::process::Command;

/// Makes the certificates. `make NAME SUBJECT ISSUER EXTENSIONS [DAYS]` gives version 1 if there are no extensions.
const CERTIFICATES_SCRIPT: &str = r#"
make() {
    "$0" req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout $1.key -out request -subj "/CN=$2"
    printf "$4" >extensions
    if [ $3 = self ]; then signer="-signkey $1.key"; else signer="-CA $3.crt -CAkey $3.key"; fi
    "$0" x509 -req -in request $signer ${4:+-extfile extensions} -days ${5:-2} -out $1.crt
    [ $3 = self ] || cat $3.crt >>$1.crt
}
make root root self basicConstraints=critical,CA:true
make other root self basicConstraints=critical,CA:true
make middle middle root basicConstraints=critical,CA:true,pathlen:0
make deep deep middle basicConstraints=critical,CA:true
make own localhost self basicConstraints=critical,CA:true
make old localhost root ''
make far localhost middle ''
make too_far localhost deep ''
make expired localhost root '' -1
make common '*.shop.test' root basicConstraints=CA:false
make named localhost root subjectAltName=DNS:db.shop.test
make forged localhost named ''
make client localhost root 'basicConstraints=CA:true\nextendedKeyUsage=clientAuth'
make user postgres root ''
"#;

const TLS_ONLY: &str = "hostssl all all all trust";
const PLAIN_ONLY: &str = "hostnossl all all all trust";
const EITHER: &str = "host all all all trust";

/// Each case has the server's certificate and rule, the client's options, and whether the session uses TLS, if any.
#[rustfmt::skip]
const CASES: &[(&str, &str, &str, Option<bool>)] = &[
    ("own", EITHER, "sslmode=verify-full sslrootcert=own.crt", Some(true)),
    ("own", EITHER, "sslmode=require sslrootcert=root.crt", None),
    ("own", EITHER, "sslmode=prefer sslrootcert=root.crt", Some(false)),
    ("own", EITHER, "sslmode=require sslrootcert=absent.crt", Some(true)),
    ("own", EITHER, "sslmode=verify-ca sslrootcert=absent.crt", None),
    ("own", EITHER, "sslmode=verify-full sslrootcert=own.crt host=db.test", None),
    ("own", EITHER, "sslmode=allow", Some(false)),
    ("own", TLS_ONLY, "sslmode=allow", Some(true)),
    ("own", TLS_ONLY, "sslmode=disable", None),
    ("own", PLAIN_ONLY, "", Some(false)),
    ("own", PLAIN_ONLY, "sslmode=require", None),
    ("old", EITHER, "", Some(true)),
    ("old", EITHER, "sslmode=verify-full sslrootcert=root.crt", Some(true)),
    ("old", EITHER, "sslmode=verify-ca sslrootcert=other.crt", None),
    ("far", EITHER, "sslmode=verify-full sslrootcert=root.crt", Some(true)),
    ("too_far", EITHER, "sslmode=verify-ca sslrootcert=root.crt", None),
    ("expired", EITHER, "sslmode=verify-ca sslrootcert=root.crt", None),
    ("forged", EITHER, "sslmode=verify-ca sslrootcert=root.crt", None),
    ("client", EITHER, "sslmode=verify-ca sslrootcert=root.crt", None),
    ("common", EITHER, "sslmode=verify-full sslrootcert=root.crt host=DB.shop.test", Some(true)),
    ("common", EITHER, "sslmode=verify-full sslrootcert=root.crt host=a.db.shop.test", None),
    ("named", EITHER, "sslmode=verify-full sslrootcert=root.crt host=db.shop.test", Some(true)),
    ("named", EITHER, "sslmode=verify-full sslrootcert=root.crt", None),
    ("named", EITHER, "sslmode=require sslcert=user.crt sslkey=user.key", Some(true)),
];

#[test]
fn other_servers_are_accepted_and_refused_as_by_libpq() {
    let home = scratch_dir("remote-tls");
    let mut script = Command::new("sh");
    script.args(["-ec", CERTIFICATES_SCRIPT]).arg(openssl_path()).current_dir(&home);
    let made = script.env("OPENSSL_CONF", "/dev/null").output().expect("sh runs");
    assert!(made.status.success(), "{made:?}");
    let server = Server::start_with(&home.join("data"), unused_port(), &["--copies=1"]);
    server.psql("CREATE EXTENSION dblink; CREATE USER app SUPERUSER");
    server.psql("ALTER SYSTEM SET ssl = on");
    let query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    let mut differences = Vec::new();
    for (certificate, rule, options, uses_tls) in CASES {
        for ending in ["crt", "key"] {
            fs::copy(
                home.join(format!("{certificate}.{ending}")),
                server.dir.join(format!("server.{ending}")),
            )
            .expect("copied");
        }
        fs::write(server.dir.join("pg_hba.conf"), format!("host all postgres all trust\n{rule}"))
            .expect("written");
        server.psql("SELECT pg_reload_conf()");
        let in_home = ["sslrootcert=", "sslcert=", "sslkey="]
            .iter()
            .fold(options.to_string(), |text, key| text.replace(key, &format!("{key}{}/", home.display())));
        let place = format!(
            "host=localhost hostaddr=127.0.0.1 port={} user=app dbname=postgres {in_home}",
            server.port
        );
        let libpq = Command::new("psql").args(["-XAtw", "-c", query, &place]).env("HOME", &home).output();
        let libpq = String::from_utf8_lossy(&libpq.expect("psql runs").stdout).trim().to_owned();
        let ours = server.try_psql(&format!("SELECT * FROM dblink('{place}', '{query}') AS t (ssl bool)"));
        let expected = uses_tls.map_or("", |uses_tls| if uses_tls { "t" } else { "f" });
        if libpq != expected || ours.as_deref().unwrap_or_default() != expected {
            differences.push(format!("{certificate}, {rule}, {options}: {libpq:?} and {ours:?}"));
        }
    }
    assert_eq!(differences.join("\n"), "");
}
