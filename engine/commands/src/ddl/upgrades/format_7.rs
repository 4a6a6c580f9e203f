//! Migrates the definitions that releases up to 0.6.0 accepted although PostgreSQL rejects them, where that changes no
//! row and no result. [`super::unrestorable`] lists the others. Also mends the grantors of column privileges,
//! and keeps the results of `substring(... SIMILAR ...)`.

use crate::unknown_settings::REMOVED_STRICT_SETTING;
use redoubt_analyze::query::{Expr, Var};
use redoubt_analyze::{domain_value_pseudo_table, stored, visit};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::{
    PgAttrdef, PgAttribute, PgConstraint, PgDbRoleSetting, PgIndex, PgPartitionedTable, PgPolicy, PgProc,
    PgPublicationRel, PgRewrite, PgStatisticExt, PgTrigger, PgTsConfig,
};
use redoubt_catalog::{RelKind, index_oids};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::older_formats::{SIMILAR_SUBSTRING, is_collated_similar_substring};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::stored_text::{
    expression_to_stored, read_standalone_expression, with_analyze_context,
};
use redoubt_statement::transaction::Transaction;
use redoubt_version::is_built_in;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn migrate_definitions(tx: Transaction<'_>) -> PgResult<()> {
    for step in [
        migrate_trees,
        cast_values_of_enum_domains,
        collate_values_of_domains,
        reset_storage_of_plain_types,
        replace_former_owners_as_grantors,
        migrate_settings,
    ] {
        step(&StatementScope::current(tx)?)?;
    }
    Ok(())
}

/// Writes `substring(s SIMILAR p ESCAPE e)` as `substring(s, similar_to_escape(p, e))` in the definitions that decide
/// about rows, if the collation matters. That form keeps the arguments' collation, in PostgreSQL too.
pub(super) fn keep_collations_of_substrings(tx: Transaction<'_>) -> PgResult<()> {
    const NEW_FORM: &str = "pg_catalog.substring('', pg_catalog.similar_to_escape('', ''))";
    let scope = &StatementScope::current(tx)?;
    let new_form = read_standalone_expression(scope, NEW_FORM, None)?;
    let mut generated = BTreeSet::new();
    for row in scope.catalog().scan::<PgAttrdef>()?.iter().filter(|row| may_have_substring(&row.adbin)) {
        let table = scope.relation(row.adrelid)?;
        generated.extend((table.desc.attrs[row.adnum as usize - 1].generated != 0).then_some(row.oid));
    }
    replace_trees(scope, &|object, text| {
        // Indexes are rebuilt instead. All other definitions are parts of queries, which have always used the default.
        let is_changed = may_have_substring(text)
            && match object.class {
                class::CONSTRAINT | class::PUBLICATION_REL | class::TRIGGER => true,
                class::ATTRDEF => generated.contains(&object.object),
                class::RELATION => scope.relation(object.object)?.kind == RelKind::PartitionedTable,
                _ => false,
            };
        if !is_changed {
            return Ok(None);
        }
        let rewrite = |node: &mut Expr| spell_out_substring(node, &new_form);
        with_analyze_context(scope, |context| stored::rewrite_expressions(text, context, &rewrite))
    })
}

fn may_have_substring(tree: &str) -> bool {
    tree.contains(&SIMILAR_SUBSTRING.to_string())
}

fn spell_out_substring(node: &mut Expr, new_form: &Expr) {
    if let (Expr::Call(old), Expr::Call(mut new)) = (&*node, new_form.clone())
        && is_collated_similar_substring(old)
        && let [string, Expr::Call(pattern)] = &mut new.args[..]
    {
        *string = old.args[0].clone();
        pattern.args = old.args[1..].to_vec();
        (new.ty, new.input_collation) = (old.ty, old.input_collation);
        *node = Expr::Call(new);
    }
}

fn migrate_trees(scope: &StatementScope<'_>) -> PgResult<()> {
    replace_trees(scope, &|_, text| {
        with_analyze_context(scope, |context| stored::migrate_trees(text, context))
    })
}

/// Returns the new text for one of an object's stored trees, or `None` if it stays.
type TreeReplacer<'a> = &'a dyn Fn(ObjectAddress, &str) -> PgResult<Option<Arc<str>>>;

fn replace_trees(scope: &StatementScope<'_>, replace: TreeReplacer<'_>) -> PgResult<()> {
    let catalog = scope.catalog();
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let migrated = |object: ObjectAddress, text: Option<&str>| -> PgResult<Option<Arc<str>>> {
        let Some(text) = text.filter(|text| !is_built_in(object.object) && redoubt_sql::is_stored_tree(text))
        else {
            return Ok(None);
        };
        propagate_transient_error(replace(object, text))?.or_else(|error| {
            let object = ddl.describe(object)?;
            tracing::warn!(
                object,
                error = error.message(),
                "could not read a definition; keeping it as it is"
            );
            Ok(None)
        })
    };
    let migrate = |class: Oid, oid: Oid, column: &str, text: Option<&str>| {
        let object = ObjectAddress::new(class, oid);
        migrated(object, text)?.map_or(Ok(()), |new| ddl.set_object_column(object, column, Datum::Text(new)))
    };
    for row in catalog.scan::<PgAttrdef>()? {
        migrate(class::ATTRDEF, row.oid, "adbin", Some(&row.adbin))?;
    }
    for row in catalog.scan::<PgConstraint>()? {
        migrate(class::CONSTRAINT, row.oid, "conbin", row.conbin.as_deref())?;
    }
    for row in catalog.scan::<PgPolicy>()? {
        migrate(class::POLICY, row.oid, "polqual", row.polqual.as_deref())?;
        migrate(class::POLICY, row.oid, "polwithcheck", row.polwithcheck.as_deref())?;
    }
    for row in catalog.scan::<PgProc>()? {
        migrate(class::PROC, row.oid, "prosqlbody", row.prosqlbody.as_deref())?;
    }
    for row in catalog.scan::<PgPublicationRel>()? {
        migrate(class::PUBLICATION_REL, row.oid, "prqual", row.prqual.as_deref())?;
    }
    for row in catalog.scan::<PgRewrite>()? {
        migrate(class::REWRITE, row.oid, "ev_qual", Some(&row.ev_qual))?;
        migrate(class::REWRITE, row.oid, "ev_action", Some(&row.ev_action))?;
    }
    for row in catalog.scan::<PgStatisticExt>()? {
        migrate(class::STATISTIC_EXT, row.oid, "stxexprs", row.stxexprs.as_deref())?;
    }
    for row in catalog.scan::<PgTrigger>()? {
        migrate(class::TRIGGER, row.oid, "tgqual", row.tgqual.as_deref())?;
    }
    for row in catalog.scan::<PgIndex>()? {
        let index = ObjectAddress::relation(row.indexrelid);
        if let Some(new) = migrated(index, row.indexprs.as_deref())? {
            ddl.change_index(row.indexrelid, |row| row.indexprs = Some(new))?;
        }
        if let Some(new) = migrated(index, row.indpred.as_deref())? {
            ddl.change_index(row.indexrelid, |row| row.indpred = Some(new))?;
        }
    }
    for row in catalog.scan::<PgPartitionedTable>()? {
        if let Some(new) = migrated(ObjectAddress::relation(row.partrelid), row.partexprs.as_deref())? {
            let store = |row: &mut PgPartitionedTable| row.partexprs = Some(new);
            ddl.update_by_oid(index_oids::PARTITIONED_PARTRELID, row.partrelid, store)?;
        }
    }
    Ok(())
}

/// Casts VALUE to the enum in the checks of a domain over a domain over an enum. They applied the enum's operators to
/// it without a cast.
fn cast_values_of_enum_domains(scope: &StatementScope<'_>) -> PgResult<()> {
    let catalog = scope.catalog();
    for row in catalog.scan::<PgConstraint>()?.iter().filter(|row| row.contypid != 0) {
        let domain = catalog.require_type(row.contypid)?;
        let inner_domain = domain.row.typbasetype;
        let base = catalog.base_type(inner_domain, -1)?.0;
        let Some(text) = row.conbin.as_deref().filter(|text| redoubt_sql::is_stored_tree(text)) else {
            continue;
        };
        if base == inner_domain || catalog.require_type_info(base)?.typtype != 'e' {
            continue;
        }
        let shape = domain_value_pseudo_table(&domain.row, &catalog)?;
        let mut check = read_standalone_expression(scope, text, Some(&shape))?;
        visit::rewrite(&mut check, 0, &mut |node, _| {
            let ty = node.ty();
            if let Expr::Var(var) = node
                && var.type_oid == base
            {
                let value = Expr::Var(Var { type_oid: inner_domain, ..*var });
                *node = Expr::Relabel { arg: Box::new(value), ty, explicit: true };
            }
            true
        });
        let new = expression_to_stored(scope, &check)?;
        Ddl::new(scope.store(), &scope.search_path)
            .change_constraint(row.oid, |row| row.conbin = Some(new))?;
    }
    Ok(())
}

/// Adds COLLATE to VALUE in the checks of a domain that has a collation of its own, which VALUE used to have.
fn collate_values_of_domains(scope: &StatementScope<'_>) -> PgResult<()> {
    let catalog = scope.catalog();
    for row in catalog.scan::<PgConstraint>()?.iter().filter(|row| row.contypid != 0) {
        let domain = catalog.require_type(row.contypid)?;
        let shape = domain_value_pseudo_table(&domain.row, &catalog)?;
        let of_base_type = shape.desc.attrs[0].collation;
        let Some(text) = row.conbin.as_deref().filter(|text| redoubt_sql::is_stored_tree(text)) else {
            continue;
        };
        if is_built_in(row.contypid) || of_base_type == domain.row.typcollation {
            continue;
        }
        let mut check = read_standalone_expression(scope, text, Some(&shape))?;
        with_analyze_context(scope, |context| {
            stored::collate_domain_value(&mut check, of_base_type, context);
            Ok(())
        })?;
        let new = expression_to_stored(scope, &check)?;
        Ddl::new(scope.store(), &scope.search_path)
            .change_constraint(row.oid, |row| row.conbin = Some(new))?;
    }
    Ok(())
}

fn reset_storage_of_plain_types(scope: &StatementScope<'_>) -> PgResult<()> {
    let catalog = scope.catalog();
    for row in catalog.scan::<PgAttribute>()? {
        if !is_built_in(row.atttypid)
            && !row.attisdropped
            && (row.attstorage != 'p' || row.attcompression != '\0')
            && catalog.require_type(row.atttypid)?.typstorage == 'p'
        {
            Ddl::new(scope.store(), &scope.search_path).change_column(row.attrelid, row.attnum, |row| {
                row.attstorage = 'p';
                row.attcompression = '\0';
            })?;
        }
    }
    Ok(())
}

/// Makes a table's owner the grantor of the column privileges that a former owner granted. ALTER TABLE OWNER left them
/// as they were, so that nobody could revoke or restore them.
fn replace_former_owners_as_grantors(scope: &StatementScope<'_>) -> PgResult<()> {
    for row in scope.catalog().scan::<PgAttribute>()? {
        let Some(acl) = &row.attacl else { continue };
        let table = scope.relation(row.attrelid)?;
        let valid = acl.with_valid_grantors(table.class.relacl.as_ref(), table.class.relowner);
        if valid.0 != acl.0 {
            Ddl::new(scope.store(), &scope.search_path).set_column_acl(
                row.attrelid,
                row.attnum,
                Some(valid),
            )?;
        }
    }
    Ok(())
}

/// Migrates the settings of this database's functions, and those of all roles and databases.
fn migrate_settings(scope: &StatementScope<'_>) -> PgResult<()> {
    let catalog = scope.catalog();
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for row in catalog.scan::<PgDbRoleSetting>()? {
        let old = row.setconfig.unwrap_or_default();
        let new = Vec::from_iter(old.iter().filter_map(|setting| setting_in_effect(scope.tx, setting)));
        if new != old {
            ddl.store_db_role_settings(row.setdatabase, row.setrole, &new)?;
        }
    }
    let configurations = catalog.scan::<PgTsConfig>()?;
    // A function with this clause ran, and failed only if it used the configuration.
    let names_missing_configuration = |setting: &Arc<str>| {
        let name = setting.strip_prefix("default_text_search_config=");
        let parts = name.map(|name| redoubt_catalog::regnames::split_name(name).unwrap_or_default());
        parts.is_some_and(|parts| {
            parts.last().is_none_or(|name| configurations.iter().all(|row| *row.cfgname != **name))
        })
    };
    for row in catalog.scan::<PgProc>()? {
        let Some(old) = row.proconfig else { continue };
        let kept = old.iter().filter(|setting| !names_missing_configuration(setting));
        let new = Vec::from_iter(kept.filter_map(|setting| setting_in_effect(scope.tx, setting)));
        if new != old {
            let store = |row: &mut PgProc| row.proconfig = (!new.is_empty()).then_some(new);
            ddl.update_by_oid(index_oids::PROC_OID, row.oid, store)?;
        }
    }
    Ok(())
}

/// Returns a valid `name=value` that has the same effect as a stored one, or `None` if that has no effect.
fn setting_in_effect(tx: Transaction<'_>, setting: &Arc<str>) -> Option<Arc<str>> {
    let (name, text) = setting.split_once('=').unwrap_or((setting, ""));
    let replacement = match Parameter::by_name(name) {
        None if name.eq_ignore_ascii_case(REMOVED_STRICT_SETTING) => return None,
        Some(Parameter::ClientMinMessages) => Some((Parameter::ClientMinMessages, "error")),
        Some(parameter) if parameter.is_hint_plan_parameter() => {
            Some((parameter, parameter.definition().default))
        }
        _ => None,
    };
    Some(match replacement {
        Some((parameter, value)) if tx.canonical_setting(Some(parameter), text).is_err() => {
            format!("{name}={value}").into()
        }
        _ => setting.clone(),
    })
}
