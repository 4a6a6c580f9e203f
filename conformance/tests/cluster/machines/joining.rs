//! Tests who can join a multi-machine cluster: join tokens, removed members, access to etcd, and members from an
//! earlier release.

use super::loopback::{LoopbackCluster, NODE_NAMES, assert_fails_with};
use crate::{loopback_address, wait};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::time::UNIX_EPOCH;

const JOIN_COMMAND: &str = "node -D new --zone a";

#[test]
fn expired_tokens_and_removed_members_are_rejected() {
    let mut site = LoopbackCluster::new_initialized();
    let decoded = site.run_shell("echo $REDOUBT_JOIN== | basenc -d --base64url; true").expect("decoded");
    assert!(decoded.contains("expires_s") && !decoded.contains("PRIVATE KEY"), "{decoded}");
    site.start("n1");
    let now_s = || UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    let (short, issued_s) = (site.run("cluster token --lifetime-s 1 -D n1").expect("a token"), now_s());
    wait("it expires", || now_s() > issued_s + 1);
    assert_fails_with(site.run(&format!("{JOIN_COMMAND} --join {short}")), "the token has expired");
    site.run("cluster token --revoke-all -D n1").expect("revoked");
    assert_fails_with(site.run(JOIN_COMMAND), "the token was revoked");
    assert!(!site.root_dir.join("new").exists());

    site.environment.insert("REDOUBT_JOIN", site.run("cluster token -D n1").expect("a token"));
    site.start("n2 i1");
    wait("the instance runs", || site.root_dir.join("i1/instance-1/pid").exists());
    site.run("ctl node remove 2 -D n1").and(site.run("cluster remove-instance 1 -D n1")).expect("removed");
    for (name, message) in [("n2", "node 2 was removed"), ("i1", "instance 1 was removed")] {
        site.wait_for_exit(name);
        assert!(site.read_log(name).contains(message), "{}", site.read_log(name));
        assert_fails_with(site.run(&format!("cluster token -D {name}")), message);
    }
    assert_fails_with(
        site.run(&format!("start -D i1 -p {} -cunix_socket_directories=", site.port(1))),
        "instance 1 was removed",
    );
    assert_fails_with(site.run("cluster remove-instance 2 -D n1"), "the cluster has no instance 2");
}

/// Creates TLS certificates. They have no common names, because etcd's gateway rejects a certificate with a common name
/// when passwords are used.
pub(super) fn make_certificates(site: &LoopbackCluster) {
    let write = |name: String, pem: String| fs::write(site.root_dir.join(name), pem).expect("written");
    let draft = |name: &str| {
        let mut params = CertificateParams::new(["127.0.0.1".into()]).expect("an address");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, name);
        (params, KeyPair::generate().expect("a key"))
    };
    let (mut params, key) = draft("ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    write("ca.pem".into(), params.self_signed(&key).expect("signed").pem());
    let authority = Issuer::new(params, key);
    for name in ["etcd", "client"] {
        let (params, key) = draft(name);
        write(format!("{name}.pem"), params.signed_by(&key, &authority).expect("signed").pem());
        write(format!("{name}.key"), key.serialize_pem());
    }
}

#[test]
fn a_cluster_works_with_etcd_tls_and_passwords() {
    let mut site = LoopbackCluster::new();
    make_certificates(&site);
    site.has_tls = true;
    site.start("etcd");
    for (method, request) in [
        ("user/add", r#"{"name": "root", "password": "se:cret"}"#),
        ("user/grant", r#"{"user": "root", "role": "root"}"#),
        ("enable", "{}"),
    ] {
        site.etcd_request(&format!("auth/{method}"), request).expect(method);
    }
    let init = format!("cluster init --metadata etcds://{}", loopback_address(site.etcd_port()));
    for (reason, variable, next) in [
        ("needs REDOUBT_ETCD_CACERT", "REDOUBT_ETCD_CACERT", "client.pem"),
        ("UnknownIssuer", "REDOUBT_ETCD_CACERT", "ca.pem"),
        ("etcd at", "REDOUBT_ETCD_CERT", "client.pem"),
        ("set together", "REDOUBT_ETCD_KEY", "etcd.key"),
        ("could not use", "REDOUBT_ETCD_KEY", "client.key"),
        ("user name is empty", "REDOUBT_ETCD_USER", "root:mistyped"),
        ("authentication failed", "REDOUBT_ETCD_USER", "root:se:cret"),
    ] {
        assert_fails_with(site.run(&init), reason);
        site.environment.insert(variable, next.into());
    }
    site.environment.insert("REDOUBT_JOIN", site.run(&init).expect("a token"));
    site.start("n1");
    // The directory stores the etcd credentials, and the running node logs in again after a restart of etcd has
    // invalidated its session.
    site.environment.clear();
    site.stop("etcd");
    site.start("etcd");
    site.run("ctl node remove 1 -D n1").expect("removed");
    site.wait_for_exit("n1");
}

/// Checks that a three-machine cluster starts on directories in storage format 3. They were recorded by
/// `upgrade/make-machines`.
#[test]
fn three_machines_with_format_3_directories_start() {
    let mut site = LoopbackCluster::new();
    let packed =
        File::open(redoubt_conformance::project_path("conformance/upgrade/format-3-machines.tar.zst"));
    let unpacked = File::create(site.root_dir.join("all.tar")).expect("a file");
    zstd::stream::copy_decode(packed.expect("it is committed"), unpacked).expect("it unpacks");
    let here =
        format!("sed -i s/ETCD_ADDRESS/{}/ */machine.json token.json", loopback_address(site.etcd_port()));
    let token =
        site.run_shell(&format!("tar -xf all.tar && {here} && basenc -w0 --base64url token.json | tr -d ="));
    site.start("etcd");
    let keys: Value =
        serde_json::from_slice(&fs::read(site.root_dir.join("etcd.json")).expect("read")).expect("JSON");
    for entry in keys.as_array().expect("a list") {
        site.etcd_request("kv/put", &json!({ "key": entry["key"], "value": entry["value"] }).to_string())
            .expect("put");
    }
    site.start(&format!("{NODE_NAMES} i1 i2 i3"));
    assert_eq!(site.run_sql("SELECT count(*), sum(id) FROM kept"), "1100|605550");
    site.run_sql("CREATE TABLE IF NOT EXISTS more WITH (fillfactor = 10) AS TABLE kept");
    wait("both readers follow", || site.run_sql("SELECT count(*) FROM pg_stat_replication") == "2");
    wait("every machine answers", || {
        (1..=3).all(|id| site.try_sql(id, "SELECT count(*) FROM more") == Ok("1100".into()))
    });
    assert!(site.run("ctl access-key list -D i3").expect("listed").ends_with("postgres"));

    assert_fails_with(site.run("cluster token -D i1"), "give the cluster's token once");
    site.environment.insert("REDOUBT_JOIN", token.expect("the release's token"));
    site.start("n7");
    site.run("cluster token --revoke-all -D i1").expect("revoked");
    assert_fails_with(site.run(JOIN_COMMAND), "the token was revoked");
    site.environment.insert("REDOUBT_JOIN", site.run("cluster token -D i1").expect("a token"));
    site.start("n8");
    site.run("ctl node add 8 -D i1").and(site.run("ctl node drain 1 -D i1")).expect("its certificate serves");
}
