//! CREATE CAST and DROP CAST (PostgreSQL's `CreateCast`).

use super::drop::behavior_of;
use super::function_parameters::type_of;
use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::Type;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectTies, class};
use redoubt_catalog::rows::{PgCast, PgProc};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Oid, types};
use redoubt_plan::can_relabel;
use redoubt_sql::tree::{CastContext, CastMethod, CreateCast, DropBehavior, ObjectRef, ObjectType, TypeName};
use std::sync::Arc;

fn wrong(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}

impl Session {
    pub(crate) fn create_cast(&self, create: &CreateCast) -> PgResult<()> {
        self.ensure_transaction()?;
        let access = Access::current(self)?;
        let (source, target) = (type_of(&create.source, &access)?, type_of(&create.target, &access)?);
        let catalog = access.catalog();
        let (from, to) = (catalog.type_must(source)?, catalog.type_must(target)?);
        for (info, side, name) in [(&from, "source", &create.source), (&to, "target", &create.target)] {
            if info.typtype == 'p' {
                let message = format!("{side} data type {} is a pseudo-type", name.name.dotted());
                return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
            }
        }
        self.check_may_cast(&access, source, target)?;
        access.check_type_usage([source, target])?;
        for (info, side) in [(&from, "source"), (&to, "target")] {
            if info.typtype == 'd' {
                let message = format!("cast will be ignored because the {side} data type is a domain");
                let warning = PgError::report(Severity::Warning, code::WRONG_OBJECT_TYPE, message);
                self.notice(warning);
            }
        }
        let function = match &create.method {
            CastMethod::Function(function) => Some(self.cast_function(&access, function, source, target)?),
            CastMethod::Binary => {
                self.check_binary_cast(&from, &to)?;
                None
            }
            CastMethod::InOut => None,
        };
        // A function of more arguments applies a length to values of the type.
        if source == target && function.as_ref().is_none_or(|function| function.pronargs < 2) {
            return Err(wrong("source data type and target data type are the same"));
        }
        if catalog.cast(source, target)?.is_some() {
            let shown = |oid| catalog.format_type(oid, None, &access.path);
            let message =
                format!("cast from type {} to type {} already exists", shown(source)?, shown(target)?);
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
        let function = function.map_or(0, |function| function.oid);
        let ddl = Ddl::new(access.store(), &access.path);
        let row = PgCast {
            oid: ddl.allocate_oid()?,
            castsource: source,
            casttarget: target,
            castfunc: function,
            castcontext: match create.context {
                CastContext::Explicit => 'e',
                CastContext::Assignment => 'a',
                CastContext::Implicit => 'i',
            },
            castmethod: match create.method {
                CastMethod::Binary => 'b',
                CastMethod::InOut => 'i',
                CastMethod::Function(_) => 'f',
            },
        };
        let needs = [
            ObjectAddress::type_(source),
            ObjectAddress::type_(target),
            ObjectAddress::new(class::PROC, function),
        ];
        ddl.create_object(&row, row.oid, &ObjectTies { needs: &needs, ..ObjectTies::default() })
    }

    pub(crate) fn drop_cast(
        &self,
        source: &TypeName,
        target: &TypeName,
        if_exists: bool,
        behavior: DropBehavior,
    ) -> PgResult<()> {
        self.ensure_transaction()?;
        let access = Access::current(self)?;
        let found = type_of(source, &access)
            .and_then(|from| Ok((from, type_of(target, &access)?)))
            .and_then(|(from, to)| Ok((from, to, access.cast_between(from, to)?)));
        let (from, to, cast) = match found {
            Err(error) if if_exists && error.code() == code::UNDEFINED_OBJECT => {
                self.note(code::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message()));
                return Ok(());
            }
            other => other?,
        };
        self.check_may_cast(&access, from, to)?;
        let ddl = Ddl::new(access.store(), &access.path);
        let dropped = ddl.drop_objects(&[cast], behavior_of(behavior))?;
        dropped.notices.into_iter().for_each(|notice| self.notice(notice));
        Ok(())
    }

    /// A cast belongs to whoever owns one of its types.
    fn check_may_cast(&self, access: &Access<'_>, source: Oid, target: Oid) -> PgResult<()> {
        let owns = |oid| self.check_object_owner(access, ObjectAddress::type_(oid), false).is_ok();
        if owns(source) || owns(target) {
            return Ok(());
        }
        let shown = |oid| access.catalog().format_type(oid, None, &access.path);
        let message = format!("must be owner of type {} or type {}", shown(source)?, shown(target)?);
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
    }

    fn cast_function(
        &self,
        access: &Access<'_>,
        function: &ObjectRef,
        source: Oid,
        target: Oid,
    ) -> PgResult<Arc<PgProc>> {
        let address = self.find_object(access, ObjectType::Function, function)?;
        let catalog = access.catalog();
        let found = catalog.proc_by_oid(address.object)?;
        let found = found.ok_or_else(|| PgError::internal("a function that was found is gone"))?;
        let arguments = &found.proargtypes;
        if !(1..=3).contains(&arguments.len()) {
            return Err(wrong("cast function must take one to three arguments"));
        }
        if !catalog.is_binary_coercible(source, arguments[0])? {
            let message = "argument of cast function must match or be binary-coercible from source data type";
            return Err(wrong(message));
        }
        if arguments.get(1).is_some_and(|oid| *oid != types::INT4) {
            return Err(wrong("second argument of cast function must be type integer"));
        }
        if arguments.get(2).is_some_and(|oid| *oid != types::BOOL) {
            return Err(wrong("third argument of cast function must be type boolean"));
        }
        if !catalog.is_binary_coercible(found.prorettype, target)? {
            let message =
                "return data type of cast function must match or be binary-coercible to target data type";
            return Err(wrong(message));
        }
        if found.prokind != 'f' {
            return Err(wrong("cast function must be a normal function"));
        }
        if found.proretset {
            return Err(wrong("cast function must not return a set"));
        }
        Ok(found)
    }

    /// Whether the bits of one type's values can be those of another's.
    fn check_binary_cast(&self, from: &Type, to: &Type) -> PgResult<()> {
        if !self.facts.superuser() {
            let message = "must be superuser to create a cast WITHOUT FUNCTION";
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
        if (from.typlen, from.typbyval, from.typalign) != (to.typlen, to.typbyval, to.typalign) {
            return Err(wrong("source and target data types are not physically compatible"));
        }
        let either = |test: fn(&Type) -> bool| test(from) || test(to);
        if either(|row| row.typtype == 'c') {
            return Err(wrong("composite data types are not binary-compatible"));
        }
        if either(|row| row.typtype == 'e') {
            return Err(wrong("enum data types are not binary-compatible"));
        }
        if either(|row| row.typelem != 0 && row.typlen == -1) {
            return Err(wrong("array data types are not binary-compatible"));
        }
        if either(|row| row.typtype == 'd') {
            return Err(wrong("domain data types must not be marked binary-compatible"));
        }
        let kept_as = |found: &Type| if found.info.alike == 0 { found.oid } else { found.info.alike };
        if !can_relabel(kept_as(from), kept_as(to)) {
            let what = "a cast without a function between types that are kept differently";
            return Err(PgError::unsupported(what));
        }
        Ok(())
    }
}

impl Access<'_> {
    /// The cast from one type to another.
    ///
    /// # Errors
    /// `42704` when there is none; those of reading pages.
    pub(crate) fn cast_between(&self, source: Oid, target: Oid) -> PgResult<ObjectAddress> {
        let catalog = self.catalog();
        if let Some(cast) = catalog.cast(source, target)? {
            return Ok(ObjectAddress::new(class::CAST, cast.oid));
        }
        let shown = |oid| catalog.format_type(oid, None, &self.path);
        let message = format!("cast from type {} to type {} does not exist", shown(source)?, shown(target)?);
        Err(PgError::new(code::UNDEFINED_OBJECT, message))
    }
}
