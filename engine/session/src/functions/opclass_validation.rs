//! `amvalidate`: checks that an operator class has the operators and support functions that its access method needs in
//! Redoubt.

use super::{FunctionTable, session_functions};
use redoubt_catalog::rows::{PgAmop, PgAmproc, PgOpclass, PgOpfamily};
use redoubt_catalog::{BLOOM, BRIN, BTREE, GIN, GIST, HASH, SPGIST};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{CallContext, Datum, Oid, types};
use redoubt_statement::env::StatementEnv;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "amvalidate": amvalidate;
};

/// Validates an operator class, reporting each problem as an INFO message.
fn amvalidate(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    let Some(class) = env.catalog.opclass_by_oid(oid)? else {
        return Err(PgError::new(
            code::UNDEFINED_OBJECT,
            format!("operator class with OID {oid} does not exist"),
        ));
    };
    let operators = env.catalog.operators_of_family(class.opcfamily)?;
    let mut faults = missing_members(&class, &operators, &env.catalog.procs_of_family(class.opcfamily)?);
    for member in operators.iter() {
        let Some(operator) = env.catalog.operator_by_oid(member.amopopr)? else { continue };
        if member.amoppurpose == 's' && operator.oprresult != types::BOOL {
            faults.insert(format!("contains operator {} with wrong signature", operator.oprname));
        }
    }
    let mut messages =
        Vec::from_iter(faults.iter().map(|fault| format!("operator class \"{}\" {fault}", class.opcname)));
    if matches!(class.opcmethod, BTREE | HASH) && lacks_cross_type_operators(&operators) {
        let family = env.catalog.row_by_oid::<PgOpfamily>(class.opcfamily)?.opfname;
        let method = if class.opcmethod == BTREE { "btree" } else { "hash" };
        messages.push(format!(
            "operator family \"{family}\" of access method {method} is missing cross-type operator(s)"
        ));
    }
    let is_valid = messages.is_empty();
    for message in messages {
        context.env.send_notice(
            PgError::new(code::INVALID_OBJECT_DEFINITION, message).with_severity(Severity::Info),
        );
    }
    Ok(Datum::Bool(is_valid))
}

/// Whether an operator family contains two types with no cross-type operator between them.
fn lacks_cross_type_operators(operators: &[Arc<PgAmop>]) -> bool {
    let pairs =
        BTreeSet::from_iter(operators.iter().map(|member| [member.amoplefttype, member.amoprighttype]));
    pairs.len() < BTreeSet::from_iter(pairs.iter().flatten()).len().pow(2)
}

fn missing_members(
    class: &PgOpclass,
    operators: &[Arc<PgAmop>],
    procs: &[Arc<PgAmproc>],
) -> BTreeSet<String> {
    let mut pairs = BTreeSet::from([(class.opcintype, class.opcintype)]);
    pairs.extend(operators.iter().map(|member| (member.amoplefttype, member.amoprighttype)));
    let has_operator = |pair: (Oid, Oid), strategy| {
        operators.iter().any(|of| (of.amoplefttype, of.amoprighttype) == pair && of.amopstrategy == strategy)
    };
    // A hash class may provide only the seeded hash function, which partitioning uses.
    let numbers = if class.opcmethod == HASH { 1..=2 } else { 1..=1 };
    let has_proc = |pair: (Oid, Oid)| {
        procs
            .iter()
            .any(|of| (of.amproclefttype, of.amprocrighttype) == pair && numbers.contains(&of.amprocnum))
    };
    let has_number = |number| procs.iter().any(|of| of.amprocnum == number);
    let (strategies, support, is_supported) = match class.opcmethod {
        BTREE => (5, 1, pairs.iter().all(|pair| has_proc(*pair))),
        HASH => (1, 1, pairs.iter().all(|&(left, right)| has_proc((left, left)) && has_proc((right, right)))),
        GIN => (0, 2, has_number(2)),
        GIST | SPGIST | BRIN | BLOOM => (0, 1, has_number(1)),
        _ => (0, 0, true),
    };
    let mut faults = BTreeSet::new();
    if !pairs.iter().all(|pair| (1..=strategies).all(|strategy| has_operator(*pair, strategy))) {
        faults.insert("is missing operator(s)".into());
    }
    if !is_supported {
        faults.insert(format!("is missing support function {support}"));
    }
    faults
}
