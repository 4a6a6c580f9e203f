//! Functions on ACL values: `acldefault`, `makeaclitem`, `aclexplode` and others (PostgreSQL's
//! src/backend/utils/adt/acl.c).

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_catalog::acl::{Acl, AclItem, AclObjectKind, Privileges};
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::{index_oids, rows};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, CallContext, Datum, Rows, types};
use redoubt_statement::env::StatementEnv;
use std::sync::Arc;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_get_acl": acl_of_object;
    "acldefault_sql": acl_default;
    "makeaclitem": make_acl_item;
    "aclitem_eq": acl_item_eq;
    "aclcontains": acl_contains;
    "aclinsert": |_, _, _| Err(no_longer_supported_error("aclinsert"));
    "aclremove": |_, _, _| Err(no_longer_supported_error("aclremove"));
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "aclexplode": acl_explode;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

const PRIVILEGE_NAMES: [(&str, Privileges); 15] = [
    ("INSERT", Privileges::INSERT),
    ("SELECT", Privileges::SELECT),
    ("UPDATE", Privileges::UPDATE),
    ("DELETE", Privileges::DELETE),
    ("TRUNCATE", Privileges::TRUNCATE),
    ("REFERENCES", Privileges::REFERENCES),
    ("TRIGGER", Privileges::TRIGGER),
    ("EXECUTE", Privileges::EXECUTE),
    ("USAGE", Privileges::USAGE),
    ("CREATE", Privileges::CREATE),
    ("TEMPORARY", Privileges::TEMPORARY),
    ("CONNECT", Privileges::CONNECT),
    ("SET", Privileges::SET),
    ("ALTER SYSTEM", Privileges::ALTER_SYSTEM),
    ("MAINTAIN", Privileges::MAINTAIN),
];

pub(super) fn privilege_named(name: &str) -> Option<Privileges> {
    let name = if name == "TEMP" { "TEMPORARY" } else { name };
    PRIVILEGE_NAMES.iter().find(|(known, _)| *known == name).map(|(_, privileges)| *privileges)
}

fn acl_default(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let kind = match args[0].as_char()? {
        b'c' => AclObjectKind::Column,
        b'r' => AclObjectKind::Table,
        b's' => AclObjectKind::Sequence,
        b'd' => AclObjectKind::Database,
        b'f' => AclObjectKind::Function,
        b'l' => AclObjectKind::Language,
        b'L' => AclObjectKind::LargeObject,
        b'n' => AclObjectKind::Schema,
        b'p' => AclObjectKind::Parameter,
        b't' => AclObjectKind::Tablespace,
        b'F' => AclObjectKind::ForeignDataWrapper,
        b'S' => AclObjectKind::ForeignServer,
        b'T' => AclObjectKind::Type,
        other => {
            let message = format!("unrecognized object type abbreviation: {}", char::from(other));
            return Err(PgError::internal(message));
        }
    };
    Ok(acl_value(&Acl::default_for_kind(kind, args[1].as_oid()?)))
}

fn acl_of_object(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let object =
        ObjectAddress { class: args[0].as_oid()?, object: args[1].as_oid()?, sub_id: args[2].as_int4()? };
    let acl = match object.class {
        0 if object.object == 0 => None,
        class::RELATION if object.sub_id != 0 => {
            let columns: Vec<rows::PgAttribute> =
                env.catalog.probe(index_oids::ATTRIBUTE_ATTNUM, &args[1..2])?;
            columns
                .into_iter()
                .find(|row| i32::from(row.attnum) == object.sub_id && !row.attisdropped)
                .and_then(|row| row.attacl)
        }
        _ => env.catalog.object_acl(object)?,
    };
    Ok(acl.as_ref().map_or(Datum::Null, acl_value))
}

fn acl_value(acl: &Acl) -> Datum {
    let items = acl.0.iter().map(|item| Datum::text(item.to_string())).collect();
    Datum::Array(Arc::new(ArrayValue::from_elems(types::ACLITEM, items)))
}

fn make_acl_item(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let mut privileges = Privileges::NONE;
    for word in args[2].as_str()?.split(',') {
        let name = word.trim();
        let Some(found) = privilege_named(&name.to_ascii_uppercase()) else {
            let message = format!("unrecognized privilege type: \"{name}\"");
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        };
        privileges = privileges.union(found);
    }
    let grant_options = if args[3].as_bool()? { privileges } else { Privileges::NONE };
    let item = AclItem { grantee: args[0].as_oid()?, grantor: args[1].as_oid()?, privileges, grant_options };
    Ok(Datum::text(item.to_string()))
}

fn acl_item_eq(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Bool(AclItem::from_stored(args[0].as_str()?)? == AclItem::from_stored(args[1].as_str()?)?))
}

fn acl_items(array: &ArrayValue) -> PgResult<Vec<AclItem>> {
    let item = |datum: &Datum| AclItem::from_stored(datum.as_str()?);
    array.elems.iter().filter(|datum| !datum.is_null()).map(item).collect()
}

fn acl_contains(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let sought = AclItem::from_stored(args[1].as_str()?)?;
    let found = acl_items(&*args[0].as_array()?)?.iter().any(|item| {
        (item.grantee, item.grantor) == (sought.grantee, sought.grantor)
            && item.privileges.contains(sought.privileges)
            && item.grant_options.contains(sought.grant_options)
    });
    Ok(Datum::Bool(found))
}

fn no_longer_supported_error(function: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("{function} is no longer supported"))
}

/// `aclexplode`: returns one row per privilege, with its grantor, grantee, name and whether it is grantable.
fn acl_explode(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("grantor", types::OID),
        ("grantee", types::OID),
        ("privilege_type", types::TEXT),
        ("is_grantable", types::BOOL),
    ]);
    let mut rows = Vec::new();
    for item in acl_items(&*args[0].as_array()?)? {
        for (bit, (name, _)) in PRIVILEGE_NAMES.iter().enumerate() {
            let one = Privileges(1 << bit);
            if item.privileges.contains(one) {
                let grantable = Datum::Bool(item.grant_options.contains(one));
                let fields =
                    vec![Datum::Oid(item.grantor), Datum::Oid(item.grantee), Datum::text(*name), grantable];
                rows.push(make_row(&desc, fields));
            }
        }
    }
    Ok(rows_from_vec(rows))
}
