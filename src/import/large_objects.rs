//! Copies large objects. Logical replication does not cover them, so those that differ are copied again.

use super::connection::{Connection, parse_number, sqlstate_of};
use super::{Options, jobs};
use crate::error::{Context, Result};
use redoubt_error::code;
use redoubt_functions::quote_literal;
use std::collections::BTreeMap;

const CHUNK_BYTES: usize = 1 << 20;
const OBJECTS_PER_COMMIT: usize = 64;

/// A fingerprint of a large object. It is equal on both servers if the objects are equal.
#[derive(PartialEq)]
pub(super) struct LargeObjectFingerprint {
    properties_sql: String,
    /// The SHA-256 digest of each fixed-size piece of the large object.
    digests: Vec<String>,
}

pub(super) type LargeObjects = BTreeMap<u32, LargeObjectFingerprint>;

/// Returns the fingerprints of all large objects, read in one snapshot.
pub(super) fn read_fingerprints(server: &mut Connection) -> Result<LargeObjects> {
    let chunk = |oid: &str, index: usize| {
        let (start, end) = (index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES);
        format!("sha256(lo_get({oid}, {start}, {CHUNK_BYTES})), lo_get({oid}, {end}, 1) <> ''")
    };
    server.with_transaction(|server| {
        server.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")?;
        let mut objects = BTreeMap::new();
        let all = format!(
            "SELECT m.oid, {}, {} FROM pg_largeobject_metadata m",
            properties_sql(),
            chunk("m.oid", 0)
        );
        for [oid, properties, first, mut has_more] in server.query_rows(&all)? {
            let mut digests = vec![first];
            while has_more == "t" {
                let [digest, more] = server.query_row(&format!("SELECT {}", chunk(&oid, digests.len())))?;
                digests.push(digest);
                has_more = more;
            }
            objects
                .insert(parse_number(&oid)?, LargeObjectFingerprint { properties_sql: properties, digests });
        }
        Ok(objects)
    })
}

/// Copies the large objects while the source is still in use, so that less is left for the cutover.
pub(super) fn copy_before_cutover(options: &Options, source: &mut Connection) -> Result<()> {
    sync_large_objects(options, &read_fingerprints(source)?).map(drop)
}

/// Replaces the target's large objects that differ from the source's, given in `wanted`. Returns whether any differed.
pub(super) fn sync_large_objects(options: &Options, wanted: &LargeObjects) -> Result<bool> {
    let present = read_fingerprints(&mut Connection::connect_to_target(options)?)?;
    let all = wanted.keys().chain(present.keys().filter(|oid| !wanted.contains_key(oid)));
    let differing: Vec<u32> = all.copied().filter(|oid| wanted.get(oid) != present.get(oid)).collect();
    let batches: Vec<&[u32]> = differing.chunks(OBJECTS_PER_COMMIT).collect();
    jobs::run_parallel(
        options,
        "copying large objects",
        &batches,
        |_| 1,
        |job, batch| {
            job.target.run("BEGIN")?;
            for oid in *batch {
                if present.contains_key(oid) {
                    job.target.run(&format!("SELECT lo_unlink({oid})"))?;
                }
                if let Some(object) = wanted.get(oid) {
                    copy_large_object(job, *oid, object)
                        .context(format!("could not copy large object {oid}"))?;
                }
            }
            job.target.run("COMMIT")
        },
    )?;
    Ok(!differing.is_empty())
}

fn copy_large_object(job: &mut jobs::Worker<'_>, oid: u32, object: &LargeObjectFingerprint) -> Result<()> {
    job.target.run(&format!("SELECT lo_create({oid}); {}", object.properties_sql))?;
    for start in (0..object.digests.len()).map(|index| index * CHUNK_BYTES) {
        let [bytes] = match job.source.query_row(&format!("SELECT lo_get({oid}, {start}, {CHUNK_BYTES})")) {
            // The object was unlinked in the meantime, which the next comparison detects.
            Err(error) if sqlstate_of(&error) == Some(code::UNDEFINED_OBJECT) => break,
            other => other?,
        };
        job.target.run(&format!("SELECT lo_put({oid}, {start}, {})", quote_literal(&bytes)))?;
    }
    Ok(())
}

/// Returns a SQL expression that builds the statements to set the owner, comment and privileges of a large object. The
/// query must have the object's `pg_largeobject_metadata` row under the alias `m`.
fn properties_sql() -> String {
    // All names are quoted, because the two servers have different keywords.
    let role = |oid| format!(r#"'"' || replace(pg_get_userbyid({oid}), '"', '""') || '"'"#);
    let [owner, grantor, grantee] = ["lomowner", "grantor", "grantee"].map(role);
    format!(
        "format('ALTER LARGE OBJECT %s OWNER TO %s; COMMENT ON LARGE OBJECT %1$s IS %3$L;',
                m.oid, {owner}, obj_description(m.oid, 'pg_largeobject'))
         || CASE WHEN lomacl IS NULL THEN '' ELSE concat(format('REVOKE ALL ON LARGE OBJECT %s FROM %s;', m.oid, {owner}),
            (SELECT string_agg(format('SET ROLE %s; GRANT %s ON LARGE OBJECT %s TO %s %s; RESET ROLE;', {grantor},
                        privilege_type, m.oid, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE {grantee} END,
                        CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), '' ORDER BY grantor <> lomowner, ordinality)
             FROM aclexplode(CASE WHEN cardinality(lomacl) > 0 THEN lomacl END) WITH ORDINALITY)) END"
    )
}
