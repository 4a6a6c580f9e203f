//! The operators and support functions of an operator family.

use super::{AccessMethodRef, find_by_name};
use crate::ddl::objects::find_object::find_object;
use crate::ddl::routines::function_parameters::resolve_type_oid;
use crate::ddl::routines::operator::find_exact_operator;
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::rows::{PgAmop, PgAmproc, PgOpclass, PgProc};
use redoubt_catalog::{BLOOM, BRIN, BTREE, GIN, GIST, HASH, IndexMethod, SPGIST};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_plan::partition::OLD_HASH_FUNCTIONS;
use redoubt_sql::tree::{FamilyMember, ObjectName, ObjectRef, ObjectType, OpName};
use redoubt_statement::scope::StatementScope;
use redoubt_version::is_built_in;
use std::sync::Arc;

/// An operator family being modified.
pub(super) struct OperatorFamily<'a, 's> {
    pub scope: &'a StatementScope<'s>,
    pub oid: Oid,
    pub name: &'a ObjectName,
    pub method: AccessMethodRef<'a>,
    /// The operator class being created along with the new members, if any.
    pub new_class: Option<&'a PgOpclass>,
}

/// Identifies a member within its family, by kind, strategy or support number, and operand types.
#[derive(Clone, Copy, PartialEq)]
struct FamilyMemberKey {
    is_operator: bool,
    number: i16,
    operand_types: [Oid; 2],
}

impl OperatorFamily<'_, '_> {
    pub(super) fn add_members(&self, members: &[FamilyMember]) -> PgResult<()> {
        let mut found: Vec<(FamilyMemberKey, Oid)> = Vec::new();
        for (member, object) in members.iter().filter_map(|member| Some((member, member.object.as_ref()?))) {
            let number = self.validated_member_number(member)?;
            let (oid, operand_types) = if member.is_operator {
                self.resolve_operator(member, object)?
            } else {
                self.resolve_support_function(member, object)?
            };
            let slot = FamilyMemberKey { is_operator: member.is_operator, number, operand_types };
            if found.iter().any(|(known, _)| *known == slot) {
                let (word, operands) =
                    (member_kind_name(slot.is_operator), self.format_operands(operand_types)?);
                return Err(invalid_definition_error(format!(
                    "{word} number {number} for {operands} appears more than once"
                )));
            }
            found.push((slot, oid));
        }
        found
            .into_iter()
            .zip(members)
            .try_for_each(|((slot, oid), member)| self.store_member(slot, oid, member))
    }

    pub(super) fn remove_members(&self, members: &[FamilyMember]) -> PgResult<()> {
        let mut addresses = Vec::new();
        for member in members {
            let slot = FamilyMemberKey {
                is_operator: member.is_operator,
                number: self.validated_member_number(member)?,
                operand_types: self.resolve_operand_types(member)?.unwrap_or_default(),
            };
            match self.existing_member(slot)? {
                Some(address) => addresses.push(address),
                None => {
                    return Err(PgError::new(
                        code::UNDEFINED_OBJECT,
                        self.format_member_message(slot, "does not exist")?,
                    ));
                }
            }
        }
        Ddl::new(self.scope.store(), &self.scope.search_path)
            .drop_objects(&addresses, DeletionBehavior::Restrict)
            .map(drop)
    }

    fn validated_member_number(&self, member: &FamilyMember) -> PgResult<i16> {
        let most = match (IndexMethod::implementation_oid(self.method.oid), member.is_operator) {
            (BTREE, false) if redoubt_version::Behavior::SkipSupportFunctions.is_enabled() => 6,
            (BTREE, _) => 5,
            (HASH | BLOOM, true) => 1,
            (_, true) => i16::MAX,
            (GIST, false) => 11,
            (GIN | SPGIST, false) => 7,
            (BRIN, false) => 15,
            (_, false) => 3,
        };
        i16::try_from(member.number).ok().filter(|number| (1..=most).contains(number)).ok_or_else(|| {
            invalid_definition_error(format!(
                "invalid {} number {}, must be between 1 and {most}",
                member_kind_name(member.is_operator),
                member.number
            ))
        })
    }

    fn resolve_operand_types(&self, member: &FamilyMember) -> PgResult<Option<[Oid; 2]>> {
        match &member.types[..] {
            [] => Ok(None),
            [both] => Ok(Some([resolve_type_oid(both, self.scope)?; 2])),
            [left, right] => {
                Ok(Some([resolve_type_oid(left, self.scope)?, resolve_type_oid(right, self.scope)?]))
            }
            _ => Err(PgError::new(code::SYNTAX_ERROR, "one or two argument types must be specified")),
        }
    }

    fn resolve_operator(&self, member: &FamilyMember, object: &ObjectRef) -> PgResult<(Oid, [Oid; 2])> {
        let Some([left, right]) =
            self.resolve_operand_types(member)?.or(self.new_class.map(|class| [class.opcintype; 2]))
        else {
            let message = "operator argument types must be specified in ALTER OPERATOR FAMILY";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        };
        let (symbol, schema) = object.name.parts.split_last().expect("a name has parts");
        let row = find_exact_operator(
            self.scope,
            &OpName { schema: schema.to_vec(), symbol: symbol.name.clone() },
            left,
            right,
        )?;
        if member.sort_family.is_none() && row.oprresult != types::BOOL {
            return Err(invalid_definition_error("index search operators must return boolean"));
        }
        if member.sort_family.is_some()
            && !IndexMethod::by_oid(self.method.oid).is_some_and(|method| method.can_order_by_operator)
        {
            return Err(invalid_definition_error(format!(
                "access method \"{}\" does not support ordering operators",
                self.method.name
            )));
        }
        // Indexes of a built-in family would evaluate the operator without calling its function.
        if is_built_in(self.oid)
            && redoubt_functions::find_builtin_by_prosrc(&self.find_proc(row.oprcode)?.prosrc).is_none()
        {
            return Err(PgError::unsupported("an operator with a custom function in a built-in family"));
        }
        Ok((row.oid, [left, right]))
    }

    fn resolve_support_function(
        &self,
        member: &FamilyMember,
        object: &ObjectRef,
    ) -> PgResult<(Oid, [Oid; 2])> {
        let row = self.find_proc(find_object(self.scope, ObjectType::Function, object)?.object)?;
        let said = self.resolve_operand_types(member)?;
        check_signature(
            self.method.oid,
            member.number,
            &row,
            said.is_some_and(|[left, right]| left != right),
        )?;
        let implied = match (self.method.oid, member.number, &row.proargtypes[..]) {
            (BTREE, 1, &[left, right]) | (BTREE, 3, &[left, _, right, ..]) => Some([left, right]),
            (HASH, 1 | 2, &[both, ..]) => Some([both; 2]),
            _ => self.new_class.map(|class| [class.opcintype; 2]),
        };
        let message = "associated data types must be specified for index support function";
        Ok((row.oid, said.or(implied).ok_or_else(|| invalid_definition_error(message))?))
    }

    fn store_member(&self, slot: FamilyMemberKey, object: Oid, member: &FamilyMember) -> PgResult<()> {
        let ddl = Ddl::new(self.scope.store(), &self.scope.search_path);
        if self.existing_member(slot)?.is_some() {
            return Err(PgError::new(
                code::DUPLICATE_OBJECT,
                self.format_member_message(slot, "already exists")?,
            ));
        }
        let btree = AccessMethodRef { oid: BTREE, name: "btree" };
        let sort_family = member
            .sort_family
            .as_ref()
            .map(|name| find_by_name(self.scope, class::OPFAMILY, btree, name))
            .transpose()?;
        let used = [
            ObjectAddress::new(if slot.is_operator { class::OPERATOR } else { class::PROC }, object),
            ObjectAddress::new(class::OPFAMILY, sort_family.unwrap_or(0)),
            ObjectAddress::new(class::OPFAMILY, self.oid),
        ];
        let ties = match self.new_class {
            Some(whole) if self.is_required_by_class(whole, slot, object)? => ObjectDependencies {
                normal: &used[..2],
                internal_owner: Some(ObjectAddress::new(class::OPCLASS, whole.oid)),
                ..ObjectDependencies::default()
            },
            _ => ObjectDependencies { automatic: &used, ..ObjectDependencies::default() },
        };
        let (oid, [left, right]) = (ddl.allocate_oid()?, slot.operand_types);
        if !slot.is_operator {
            let row = PgAmproc {
                oid,
                amprocfamily: self.oid,
                amproclefttype: left,
                amprocrighttype: right,
                amprocnum: slot.number,
                amproc: object,
            };
            return ddl.create_object(&row, oid, &ties);
        }
        let row = PgAmop {
            oid,
            amopfamily: self.oid,
            amoplefttype: left,
            amoprighttype: right,
            amopstrategy: slot.number,
            amoppurpose: if sort_family.is_some() { 'o' } else { 's' },
            amopopr: object,
            amopmethod: self.method.oid,
            amopsortfamily: sort_family.unwrap_or(0),
        };
        ddl.create_object(&row, oid, &ties)
    }

    /// Whether an operator or support function is essential to its operator class. Non-essential members belong only to
    /// the family and can be dropped from it.
    fn is_required_by_class(&self, class: &PgOpclass, slot: FamilyMemberKey, object: Oid) -> PgResult<bool> {
        let is_own_type = slot.operand_types == [class.opcintype; 2];
        Ok(match (IndexMethod::implementation_oid(self.method.oid), slot.is_operator) {
            (HASH, false) if slot.number == 2 => {
                OLD_HASH_FUNCTIONS.contains(&&*self.find_proc(object)?.prosrc)
            }
            (BTREE | HASH, is_operator) => is_own_type && (is_operator || slot.number == 1),
            (GIST | GIN | SPGIST, true) => false,
            (GIST, false) => matches!(slot.number, 1 | 2 | 5..=7),
            (GIN, false) => matches!(slot.number, 2 | 3),
            (SPGIST, false) => slot.number <= 5,
            _ => true,
        })
    }

    fn existing_member(&self, slot: FamilyMemberKey) -> PgResult<Option<ObjectAddress>> {
        let (catalog, place) = (self.scope.catalog(), (slot.number, slot.operand_types));
        Ok(if slot.is_operator {
            let rows = catalog.operators_of_family(self.oid)?;
            let found =
                rows.iter().find(|row| (row.amopstrategy, [row.amoplefttype, row.amoprighttype]) == place);
            found.map(|row| ObjectAddress::new(class::AMOP, row.oid))
        } else {
            let rows = catalog.procs_of_family(self.oid)?;
            let found =
                rows.iter().find(|row| (row.amprocnum, [row.amproclefttype, row.amprocrighttype]) == place);
            found.map(|row| ObjectAddress::new(class::AMPROC, row.oid))
        })
    }

    fn find_proc(&self, oid: Oid) -> PgResult<Arc<PgProc>> {
        self.scope
            .catalog()
            .proc_by_oid(oid)?
            .ok_or_else(|| invalid_definition_error("index operators must not be shells"))
    }

    fn format_operands(&self, operands: [Oid; 2]) -> PgResult<String> {
        let [left, right] =
            operands.map(|oid| self.scope.catalog().format_type(oid, None, &self.scope.search_path));
        Ok(format!("({},{})", left?, right?))
    }

    fn format_member_message(&self, slot: FamilyMemberKey, fact: &str) -> PgResult<String> {
        let (word, operands) =
            (member_kind_name(slot.is_operator), self.format_operands(slot.operand_types)?);
        Ok(format!(
            "{word} {}{operands} {fact} in operator family \"{}\"",
            slot.number,
            self.name.to_dotted_string()
        ))
    }
}

fn check_signature(method: Oid, number: i32, row: &PgProc, is_cross_type: bool) -> PgResult<()> {
    let btree = redoubt_version::Behavior::SkipSupportFunctions.select_if_enabled("ordering ", "btree ");
    let kind = if method == BTREE && number < 6 { btree } else { "" };
    let (what, (count, takes), (result, gives)) = match (method, number) {
        (BTREE, 1) => ("comparison functions", (2, "two arguments"), (types::INT4, "integer")),
        (BTREE, 2) => ("sort support functions", (1, "one argument"), (types::VOID, "void")),
        (BTREE, 3) => ("in_range functions", (5, "five arguments"), (types::BOOL, "boolean")),
        (BTREE, 4) if is_cross_type => {
            return Err(invalid_definition_error(format!(
                "{kind}equal image functions must not be cross-type"
            )));
        }
        (BTREE, 4) => ("equal image functions", (1, "one argument"), (types::BOOL, "boolean")),
        (BTREE, 6) if is_cross_type => {
            return Err(invalid_definition_error("btree skip support functions must not be cross-type"));
        }
        (BTREE, 6) => ("btree skip support functions", (1, "one argument"), (types::VOID, "void")),
        (HASH, 1) => ("hash function 1", (1, "one argument"), (types::INT4, "integer")),
        (HASH, 2) => ("hash function 2", (2, "two arguments"), (types::INT8, "bigint")),
        (BTREE | HASH, _) if is_cross_type => {
            return Err(invalid_definition_error(
                "left and right associated data types for operator class options parsing functions must match",
            ));
        }
        (BTREE | HASH, _) if row.prorettype != types::VOID || row.proargtypes != [types::INTERNAL] => {
            return Err(invalid_definition_error("invalid operator class options parsing function").hint(
                "Valid signature of operator class options parsing function is (internal) RETURNS void.",
            ));
        }
        _ => return Ok(()),
    };
    if row.pronargs != count {
        return Err(invalid_definition_error(format!("{kind}{what} must have {takes}")));
    }
    if row.prorettype == result {
        Ok(())
    } else {
        Err(invalid_definition_error(format!("{kind}{what} must return {gives}")))
    }
}

fn member_kind_name(is_operator: bool) -> &'static str {
    if is_operator { "operator" } else { "function" }
}

fn invalid_definition_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}
