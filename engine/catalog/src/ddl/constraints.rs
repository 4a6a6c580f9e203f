//! Constraints of tables and domains.

use super::{Ddl, DependencyKind, NewForeignKey, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgClass, PgConstraint};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// The definition of a constraint to create.
#[derive(Clone, Debug)]
pub struct NewConstraint {
    /// The constraint name.
    pub name: Arc<str>,
    /// The `contype`: `c` check, `n` not null, `f` foreign key, `p` primary key, `u` unique, `x` exclusion, `t`
    /// constraint trigger.
    pub kind: char,
    /// The schema of the table or domain.
    pub namespace: Oid,
    /// The constrained table, or 0 for a domain constraint.
    pub relation: Oid,
    /// The constrained domain, or 0 for a table constraint.
    pub domain: Oid,
    /// The index that enforces the constraint, or that a foreign key references. 0 if there is none, or none yet.
    pub index: Oid,
    /// The attribute numbers of the key columns, or of the columns that a CHECK refers to.
    pub columns: Vec<i16>,
    /// Whether the constraint is DEFERRABLE.
    pub deferrable: bool,
    /// Whether the constraint is INITIALLY DEFERRED.
    pub initially_deferred: bool,
    /// Whether existing rows are known to satisfy the constraint. False for NOT VALID.
    pub validated: bool,
    /// Whether the constraint is enforced. False for NOT ENFORCED.
    pub enforced: bool,
    /// Whether the last column is marked WITHOUT OVERLAPS or PERIOD.
    pub has_period: bool,
    /// Whether the constraint is defined locally, rather than only inherited.
    pub is_local: bool,
    /// The number of parents from which the constraint is inherited.
    pub inherited_count: i32,
    /// Whether the constraint is NO INHERIT, so that child tables do not inherit it.
    pub no_inherit: bool,
    /// For a partition's constraint, the corresponding constraint of the parent table. Otherwise 0.
    pub parent: Oid,
    /// A CHECK's condition, in its stored form.
    pub expression: Option<Arc<str>>,
    /// An exclusion constraint's operators.
    pub exclusion_operators: Option<Vec<Oid>>,
    /// The foreign key details, if this is a foreign key.
    pub foreign_key: Option<NewForeignKey>,
    /// The objects that the CHECK condition refers to. Columns of the table itself are listed in `columns` instead.
    pub referenced_objects: Vec<ObjectAddress>,
}

impl NewConstraint {
    /// Returns the definition of a validated table constraint, with default options.
    pub fn new(kind: char, namespace: Oid, relation: Oid, name: impl Into<Arc<str>>) -> Self {
        NewConstraint {
            name: name.into(),
            kind,
            namespace,
            relation,
            domain: 0,
            index: 0,
            columns: Vec::new(),
            deferrable: false,
            initially_deferred: false,
            validated: true,
            enforced: true,
            has_period: false,
            is_local: true,
            inherited_count: 0,
            no_inherit: !matches!(kind, 'c' | 'n'),
            parent: 0,
            expression: None,
            exclusion_operators: None,
            foreign_key: None,
            referenced_objects: Vec::new(),
        }
    }
}

impl Ddl<'_> {
    /// Creates a constraint and returns its OID. For a key constraint, the caller then creates the index with
    /// [`Ddl::create_index`] and passes it to [`Ddl::set_constraint_index`]. For a foreign key, the caller creates the
    /// triggers with [`Ddl::create_action_triggers`] and [`Ddl::create_check_triggers`].
    ///
    /// # Errors
    /// `42710` if the table or domain already has a constraint with that name.
    pub fn create_constraint(&self, new: &NewConstraint) -> PgResult<Oid> {
        self.check_constraint_name(new.relation, new.domain, &new.name)?;
        let oid = self.allocate_oid()?;
        let row = constraint_row(new, oid);
        self.insert(&row)?;
        let address = ObjectAddress::new(class::CONSTRAINT, oid);
        if new.relation != 0 {
            let mut columns: Vec<ObjectAddress> =
                new.columns.iter().map(|attnum| ObjectAddress::column(new.relation, *attnum)).collect();
            if columns.is_empty() {
                columns.push(ObjectAddress::relation(new.relation));
            }
            self.record_dependencies(address, &columns, DependencyKind::Auto)?;
        }
        self.record_dependency(address, ObjectAddress::type_(new.domain), DependencyKind::Auto)?;
        self.record_constraint_dependencies(new, address)?;
        if new.kind == 'c' && new.relation != 0 {
            self.change_relation(new.relation, |row| row.relchecks += 1)?;
        }
        self.add_recheck_trigger(&row)?;
        Ok(oid)
    }

    fn record_constraint_dependencies(&self, new: &NewConstraint, address: ObjectAddress) -> PgResult<()> {
        let mut referenced = new.referenced_objects.clone();
        if new.kind == 'c' {
            let read = new.columns.iter().filter(|attnum| **attnum != 0);
            referenced.extend(read.map(|attnum| ObjectAddress::column(new.relation, *attnum)));
        }
        if let Some(operators) = &new.exclusion_operators {
            referenced.extend(operators.iter().map(|oid| ObjectAddress::new(class::OPERATOR, *oid)));
        }
        if let Some(foreign) = &new.foreign_key {
            referenced
                .extend(foreign.columns.iter().map(|attnum| ObjectAddress::column(foreign.table, *attnum)));
            referenced.push(ObjectAddress::relation(new.index));
            let operators = [&foreign.pk_fk_operators, &foreign.pk_pk_operators, &foreign.fk_fk_operators];
            let operators = operators.into_iter().flatten();
            referenced.extend(operators.map(|oid| ObjectAddress::new(class::OPERATOR, *oid)));
        }
        self.record_dependencies(address, &referenced, DependencyKind::Normal)
    }

    /// Checks that a constraint name is unused on a table or domain. One of `relation` and `domain` is 0.
    ///
    /// # Errors
    /// `42710` if the name is in use.
    pub fn check_constraint_name(&self, relation: Oid, domain: Oid, name: &str) -> PgResult<()> {
        if self.find_constraint(relation, domain, name)?.is_none() {
            return Ok(());
        }
        let of = if relation != 0 {
            let (_, row) = self.find_by_oid::<PgClass>(index::CLASS_OID, relation)?;
            format!("relation \"{}\"", row.relname)
        } else {
            format!("domain {}", self.catalog_view().format_type(domain, None, self.search_path)?)
        };
        Err(PgError::new(code::DUPLICATE_OBJECT, format!("constraint \"{name}\" for {of} already exists")))
    }

    /// Finds a constraint of a table or domain by name. One of `relation` and `domain` is 0.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_constraint(&self, relation: Oid, domain: Oid, name: &str) -> PgResult<Option<PgConstraint>> {
        let key = [Datum::Oid(relation), Datum::Oid(domain), Datum::text(name)];
        Ok(self.find(index::CONSTRAINT_CONRELID, &key)?.pop().map(|(_, row)| row))
    }

    /// Sets the index that enforces a new constraint.
    ///
    /// # Errors
    /// `XX000` if there is no such constraint. Also fails if a catalog page cannot be written.
    pub fn set_constraint_index(&self, constraint: Oid, index: Oid) -> PgResult<()> {
        self.change_constraint(constraint, |row| row.conindid = index)?;
        self.add_recheck_trigger(&self.find_by_oid::<PgConstraint>(index::CONSTRAINT_OID, constraint)?.1)
    }

    /// Updates a constraint's row.
    ///
    /// # Errors
    /// `XX000` if there is no such constraint. Also fails if a catalog page cannot be written.
    pub fn change_constraint(&self, oid: Oid, edit: impl FnOnce(&mut PgConstraint)) -> PgResult<()> {
        self.update_by_oid(index::CONSTRAINT_OID, oid, edit)
    }

    /// Renames a constraint and the index that enforces it.
    ///
    /// # Errors
    /// `42710` if a constraint with the new name exists, `42P07` if the new name conflicts with an existing relation
    /// when the index is renamed.
    pub fn rename_constraint(&self, oid: Oid, name: &str) -> PgResult<()> {
        let (_, row) = self.find_by_oid::<PgConstraint>(index::CONSTRAINT_OID, oid)?;
        if matches!(row.contype, 'p' | 'u' | 'x') && row.conindid != 0 {
            return self.rename_relation(row.conindid, name);
        }
        self.rename_constraint_row(oid, name)
    }

    pub(super) fn rename_constraint_row(&self, oid: Oid, name: &str) -> PgResult<()> {
        let (_, row) = self.find_by_oid::<PgConstraint>(index::CONSTRAINT_OID, oid)?;
        self.check_constraint_name(row.conrelid, row.contypid, name)?;
        self.change_constraint(oid, |row| row.conname = name.into())
    }

    /// Removes a constraint's row and, for a CHECK, decrements the table's `relchecks`.
    pub(super) fn remove_constraint_row(&self, oid: Oid) -> PgResult<()> {
        let (id, row) = self.find_by_oid::<PgConstraint>(index::CONSTRAINT_OID, oid)?;
        if row.conrelid != 0 && row.contype == 'c' {
            self.change_relation(row.conrelid, |class| class.relchecks -= 1)?;
        }
        self.remove(id, &row)
    }
}

fn constraint_row(new: &NewConstraint, oid: Oid) -> PgConstraint {
    let foreign = new.foreign_key.as_ref();
    let letter = |get: fn(&NewForeignKey) -> char| foreign.map_or(' ', get);
    let operators = |get: fn(&NewForeignKey) -> &Vec<Oid>| foreign.map(|foreign| get(foreign).clone());
    PgConstraint {
        oid,
        conname: new.name.clone(),
        connamespace: new.namespace,
        contype: new.kind,
        condeferrable: new.deferrable,
        condeferred: new.initially_deferred,
        convalidated: new.validated,
        conrelid: new.relation,
        contypid: new.domain,
        conindid: new.index,
        conparentid: new.parent,
        confrelid: foreign.map_or(0, |foreign| foreign.table),
        confupdtype: letter(|foreign| foreign.on_update),
        confdeltype: letter(|foreign| foreign.on_delete),
        confmatchtype: letter(|foreign| foreign.match_type),
        conislocal: new.is_local,
        coninhcount: new.inherited_count,
        connoinherit: new.no_inherit,
        conenforced: new.enforced,
        conperiod: new.has_period,
        conkey: (!new.columns.is_empty()).then(|| new.columns.clone()),
        confkey: foreign.map(|foreign| foreign.columns.clone()),
        conpfeqop: operators(|foreign| &foreign.pk_fk_operators),
        conppeqop: operators(|foreign| &foreign.pk_pk_operators),
        conffeqop: operators(|foreign| &foreign.fk_fk_operators),
        confdelsetcols: foreign.and_then(|foreign| foreign.set_columns.clone()),
        conexclop: new.exclusion_operators.clone(),
        conbin: new.expression.clone(),
    }
}
