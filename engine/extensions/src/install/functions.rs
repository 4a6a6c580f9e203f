//! Creates the catalog rows for an extension's functions, aggregates and casts.

use super::Installer;
use crate::definition::{Aggregate, Argument, Function};
use redoubt_catalog::RelKind;
use redoubt_catalog::acl::{Acl, AclItem, AclObjectKind, Privileges};
use redoubt_catalog::ddl::{NewFunction, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::rows::{PgAggregate, PgCast, PgInitPrivs, PgProc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_functions::extension::ExtensionSymbol;

const C_LANGUAGE: Oid = 13;
const SQL_LANGUAGE: Oid = 14;
/// The grantee OID that represents all roles.
const PUBLIC_GRANTEE: Oid = 0;

impl<'a> Installer<'a> {
    /// Creates a function, together with the operators and the cast that it implements.
    pub(super) fn create_function(&mut self, function: &'a Function) -> PgResult<Oid> {
        let row = self.proc_row(function)?;
        if self.ddl.find_function(self.schema, &function.name, &row.proargtypes)?.is_some() {
            let message = format!("function \"{}\" already exists with same argument types", function.name);
            return Err(PgError::new(code::DUPLICATE_FUNCTION, message));
        }
        let aggregate =
            function.aggregate.as_ref().map(|aggregate| self.aggregate_row(aggregate)).transpose()?;
        let new = NewFunction { row, aggregate, referenced_objects: Vec::new() };
        let row = PgProc { oid: self.ddl.create_function(&new, None)?, ..new.row };
        self.add_member(class::PROC, row.oid)?;
        self.functions.insert(&function.name, row.oid);
        function.operators.iter().try_for_each(|operator| self.create_operator(operator, &row))?;
        if let Some(context) = function.cast_context {
            self.create_cast(row.proargtypes[0], row.prorettype, row.oid, context)?;
        }
        if !function.is_executable_by_public {
            let (address, acl) =
                (ObjectAddress::new(class::PROC, row.oid), [(self.owner, Privileges::EXECUTE)]);
            self.ddl.set_object_acl(address, Some(self.record_initial_privileges(address, &acl)?))?;
        }
        if let Some(arguments) = function.wrapper_view_arguments {
            self.create_view(function, row.oid, arguments)?;
        }
        Ok(row.oid)
    }

    fn create_view(&self, function: &Function, called: Oid, arguments: &str) -> PgResult<()> {
        let columns = function.arguments.iter().filter(|argument| argument.is_output);
        let view =
            self.ddl.create_relation(&self.relation_definition(RelKind::View, &function.name, columns)?)?;
        let name = self.ddl.catalog_view().quote_in_schema(Some(self.schema), &function.name)?;
        self.ddl.set_view_query(
            view,
            &format!("SELECT * FROM {name}({arguments})"),
            &[ObjectAddress::new(class::PROC, called)],
        )?;
        let acl = [(self.owner, AclObjectKind::Table.all_privileges()), (PUBLIC_GRANTEE, Privileges::SELECT)];
        self.ddl.set_relation_acl(
            view,
            Some(self.record_initial_privileges(ObjectAddress::relation(view), &acl)?),
        )?;
        self.add_member(class::RELATION, view)
    }

    /// Records a member's initial privileges in `pg_init_privs`, so that `pg_dump` writes only later changes to them.
    fn record_initial_privileges(
        &self,
        member: ObjectAddress,
        grants: &[(Oid, Privileges)],
    ) -> PgResult<Acl> {
        let item = |&(grantee, privileges)| AclItem {
            grantee,
            grantor: self.owner,
            privileges,
            grant_options: Privileges::NONE,
        };
        let initprivs = Acl(grants.iter().map(item).collect());
        let row = PgInitPrivs {
            objoid: member.object,
            classoid: member.class,
            objsubid: 0,
            privtype: 'e',
            initprivs,
        };
        self.ddl.insert(&row).map(|_| row.initprivs)
    }

    pub(super) fn proc_row(&self, function: &Function) -> PgResult<PgProc> {
        let all = || function.arguments.iter();
        let inputs: Vec<Oid> =
            function.input_types().map(|name| self.type_oid(name)).collect::<PgResult<_>>()?;
        let all_types: Vec<Oid> = all().map(|one| self.type_oid(&one.type_name)).collect::<PgResult<_>>()?;
        let has_outputs = all_types.len() > inputs.len();
        let mode = |one: &Argument| if one.is_output { 'o' } else { 'i' };
        let defaults: Vec<&str> = all().filter_map(|one| one.default.as_deref()).collect();
        let body = function.body.map(|body| self.substitute_schemas(body)).transpose()?;
        Ok(PgProc {
            oid: 0,
            proname: function.name.as_str().into(),
            pronamespace: self.schema,
            proowner: self.owner,
            prolang: if body.is_some() { SQL_LANGUAGE } else { C_LANGUAGE },
            procost: function.cost.unwrap_or(if body.is_some() { 100.0 } else { 1.0 }),
            prorows: if function.returns_set { 1000.0 } else { 0.0 },
            provariadic: 0,
            prosupport: function
                .support_function
                .and_then(|name| self.functions.get(name).copied())
                .unwrap_or(0),
            prokind: match function.implementation {
                Some(ExtensionSymbol::Window(_)) => 'w',
                _ if function.aggregate.is_some() => 'a',
                _ => 'f',
            },
            prosecdef: false,
            proleakproof: false,
            proisstrict: function.strict,
            proretset: function.returns_set,
            provolatile: function.volatility,
            proparallel: 's',
            pronargs: inputs.len() as i16,
            pronargdefaults: defaults.len() as i16,
            prorettype: self.type_oid(&function.result_type)?,
            proargtypes: inputs,
            proallargtypes: has_outputs.then_some(all_types),
            proargmodes: has_outputs.then(|| all().map(mode).collect()),
            proargnames: all()
                .any(|one| !one.name.is_empty())
                .then(|| all().map(|one| one.name.as_str().into()).collect()),
            proargdefaults: (!defaults.is_empty()).then(|| defaults.join(", ").into()),
            protrftypes: None,
            prosrc: if body.is_some() { "".into() } else { function.symbol(self.extension).into() },
            probin: body.is_none().then(|| format!("$libdir/{}", self.extension.name).into()),
            prosqlbody: body.map(|body| format!("RETURN {body}").into()),
            proconfig: None,
            proacl: None,
        })
    }

    fn aggregate_row(&self, aggregate: &Aggregate) -> PgResult<PgAggregate> {
        let aggtransfn = self.functions[aggregate.transition_function];
        Ok(PgAggregate {
            aggfnoid: 0,
            aggkind: 'n',
            aggnumdirectargs: 0,
            aggtransfn,
            aggfinalfn: aggregate.final_function.map_or(0, |name| self.functions[name]),
            aggcombinefn: 0,
            aggserialfn: 0,
            aggdeserialfn: 0,
            aggmtransfn: 0,
            aggminvtransfn: 0,
            aggmfinalfn: 0,
            aggfinalextra: false,
            aggmfinalextra: false,
            aggfinalmodify: 'r',
            aggmfinalmodify: 'r',
            aggsortop: 0,
            aggtranstype: self.ddl.catalog_view().proc_by_oid(aggtransfn)?.map_or(0, |row| row.prorettype),
            aggtransspace: 0,
            aggmtranstype: 0,
            aggmtransspace: 0,
            agginitval: aggregate.initial_state.map(Into::into),
            aggminitval: None,
        })
    }

    pub(super) fn create_cast(
        &self,
        castsource: Oid,
        casttarget: Oid,
        castfunc: Oid,
        castcontext: char,
    ) -> PgResult<Oid> {
        let castmethod = if castfunc == 0 { 'b' } else { 'f' };
        let normal = &[
            ObjectAddress::type_(castsource),
            ObjectAddress::type_(casttarget),
            ObjectAddress::new(class::PROC, castfunc),
        ];
        let row = |oid| PgCast { oid, castsource, casttarget, castfunc, castcontext, castmethod };
        self.create_object(&ObjectDependencies { normal, ..ObjectDependencies::default() }, row)
    }
}
