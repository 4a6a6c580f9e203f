//! What the catalogs keep as text about objects that are to be renamed or moved: it is read while the old names
//! still hold, and written again under the new ones, in the same transaction.
//!
//! Why texts and not trees: docs/decisions/0010-stored-text-is-rewritten.md.

use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::{RoutineBody, visit};
use redoubt_analyze::{Rule, TableShape, domain_shape, rename_in_query};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::{
    PgAttrdef, PgConstraint, PgDepend, PgPolicy, PgProc, PgPublicationRel, PgRewrite, PgStatisticExt,
    PgTrigger, PgType,
};
use redoubt_catalog::{Relation, index_oids, join_expressions, split_expressions};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    canonical, canonical_query, read_expression, read_over, read_query, shape_of, with_analysis,
};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use std::collections::HashSet;
use std::sync::Arc;

/// Texts as the trees that they meant when they were read.
pub(crate) struct DependentTexts(Vec<Dependent>);

enum Dependent {
    Rule {
        oid: Oid,
        table: Oid,
        rule: Box<Rule>,
    },
    /// The expressions of a statistics object, or the filter of a publication's table: the column that holds them.
    Expressions {
        object: ObjectAddress,
        column: &'static str,
        table: Oid,
        exprs: Vec<Expr>,
    },
    View {
        view: Oid,
        rule: Oid,
        query: Box<Query>,
    },
    Default {
        oid: Oid,
        table: Oid,
        expr: Expr,
    },
    Check {
        oid: Oid,
        table: Oid,
        expr: Expr,
    },
    DomainDefault {
        domain: Oid,
        expr: Expr,
    },
    DomainCheck {
        oid: Oid,
        domain: Oid,
        expr: Expr,
    },
    Body {
        function: Oid,
        body: RoutineBody,
    },
    ParameterDefaults {
        function: Oid,
        exprs: Vec<Expr>,
    },
    Policy {
        oid: Oid,
        table: Oid,
        conditions: [Option<Expr>; 2],
    },
    Trigger {
        oid: Oid,
        expr: Expr,
    },
    Index {
        oid: Oid,
        table: Oid,
        expressions: Vec<Expr>,
        predicate: Option<Expr>,
    },
}

impl Dependent {
    /// The catalog and the OID of what has the text.
    fn holder(&self) -> (Oid, Oid) {
        match *self {
            Dependent::View { rule: oid, .. } | Dependent::Rule { oid, .. } => (class::REWRITE, oid),
            Dependent::Expressions { object, .. } => (object.class, object.object),
            Dependent::Default { oid, .. } => (class::ATTRDEF, oid),
            Dependent::Check { oid, .. } | Dependent::DomainCheck { oid, .. } => (class::CONSTRAINT, oid),
            Dependent::DomainDefault { domain, .. } => (class::TYPE, domain),
            Dependent::Body { function, .. } | Dependent::ParameterDefaults { function, .. } => {
                (class::PROC, function)
            }
            Dependent::Policy { oid, .. } => (class::POLICY, oid),
            Dependent::Trigger { oid, .. } => (class::TRIGGER, oid),
            Dependent::Index { oid, .. } => (class::RELATION, oid),
        }
    }
}

/// Finding them, by the dependencies of the catalogs.
struct Search<'a> {
    scope: &'a StatementScope<'a>,
    ddl: Ddl<'a>,
    /// Objects whose names may be in texts, and how many of them have been looked at.
    named: Vec<ObjectAddress>,
    known: HashSet<ObjectAddress>,
    /// Holders of texts that have been looked at.
    read: HashSet<ObjectAddress>,
    found: Vec<Dependent>,
}

impl DependentTexts {
    /// Reads every text that may name one of the objects. Call it before the change, under its locks.
    ///
    /// # Errors
    /// `0A000` for texts of a kind that cannot be written again; those of reading them.
    pub(crate) fn naming(scope: &StatementScope<'_>, objects: &[ObjectAddress]) -> PgResult<DependentTexts> {
        Self::locked(scope.tx, |scope| Self::read(scope, objects, false))
    }

    fn locked(tx: Transaction<'_>, read: impl Fn(&StatementScope<'_>) -> PgResult<Self>) -> PgResult<Self> {
        // Another transaction may be rewriting or dropping one of them: they are read again until all were locked before.
        loop {
            let texts = read(&StatementScope::current(tx)?)?;
            let mut holders: Vec<(Oid, Oid)> = texts.0.iter().map(Dependent::holder).collect();
            holders.sort_unstable();
            let mut any_new = false;
            for (class, object) in holders {
                let tag = LockTag::Object { database: tx.facts.database, class, object, sub: 0 };
                any_new |= tx.txn().lock(tag, LockMode::Exclusive, LockWait::Block)? == LockOutcome::Acquired;
            }
            if !any_new {
                return Ok(texts);
            }
        }
    }

    fn read(
        scope: &StatementScope<'_>,
        objects: &[ObjectAddress],
        for_shape: bool,
    ) -> PgResult<DependentTexts> {
        let ddl = Ddl::new(scope.store(), &scope.path);
        let mut search = Search {
            scope,
            ddl,
            named: Vec::new(),
            known: HashSet::new(),
            read: HashSet::new(),
            found: Vec::new(),
        };
        objects.iter().for_each(|object| search.add(*object));
        let mut done = 0;
        while let Some(object) = search.named.get(done).copied() {
            done += 1;
            for row in ddl.dependents_of(object)? {
                if !for_shape {
                    search.take(&row)?;
                    continue;
                }
                if row.classid == class::PROC && object.class == class::TYPE {
                    search.add(ObjectAddress::new(class::PROC, row.objid));
                }
                // A table's own expressions go by names alone. A text that is unreadable already must not stand in the way.
                if object.class != class::RELATION
                    || !matches!(row.classid, class::ATTRDEF | class::CONSTRAINT | class::RELATION)
                {
                    search.take(&row).or_else(|error| {
                        if error.code().as_str().starts_with("42") { Ok(()) } else { Err(error) }
                    })?;
                }
            }
        }
        Ok(DependentTexts(search.found))
    }

    /// The texts that would mean something else if a relation gained or lost a column.
    pub(super) fn shaped_by(tx: Transaction<'_>, relations: &[Arc<Relation>]) -> PgResult<Self> {
        let objects: Vec<_> = relations
            .iter()
            .flat_map(|one| [ObjectAddress::relation(one.oid), ObjectAddress::type_(one.class.reltype)])
            .collect();
        Self::locked(tx, |scope| {
            let mut texts = Self::read(scope, &objects, true)?;
            texts.0.retain_mut(|text| {
                let mut found = false;
                text.each_query(&mut |query| found |= redoubt_analyze::relies_on_layout(query));
                text.each_node(&mut |node| {
                    found |= matches!(
                        node,
                        Expr::Row { .. } | Expr::Const { value: Datum::Record(_) | Datum::Array(_), .. }
                    )
                });
                found
            });
            Ok(texts)
        })
    }

    /// Writes those that were not dropped along with a column, with rows of the relation in its new shape.
    pub(super) fn write_reshaped(
        self,
        scope: &StatementScope<'_>,
        changed: &[Arc<Relation>],
    ) -> PgResult<()> {
        for mut text in self.0 {
            let (class, oid) = text.holder();
            if scope.catalog().identify(ObjectAddress::new(class, oid))?.is_none() {
                continue;
            }
            for before in changed {
                let after = scope.relation(before.oid)?;
                text.each_node(&mut |node| super::reshape::conform_node(node, &after));
                text.each_query(&mut |query| rename_in_query(query, before, &after));
            }
            text.write(scope, Ddl::new(scope.store(), &scope.path))?;
        }
        Ok(())
    }

    /// As [`DependentTexts::naming`] for a relation, whose row type shares its name.
    pub(crate) fn naming_relation(
        scope: &StatementScope<'_>,
        relation: &Relation,
    ) -> PgResult<DependentTexts> {
        let mut objects = vec![ObjectAddress::relation(relation.oid)];
        if relation.class.reltype != 0 {
            objects.push(ObjectAddress::type_(relation.class.reltype));
        }
        DependentTexts::naming(scope, &objects)
    }

    /// Writes the texts again, under the names of now. `before` is the relation that has been renamed, or whose
    /// column has, as it was.
    ///
    /// # Errors
    /// Those of writing pages.
    pub(crate) fn write(self, scope: &StatementScope<'_>, before: Option<&Relation>) -> PgResult<()> {
        // The caller's snapshot is older than the locks on the texts.
        let scope = &StatementScope::current(scope.tx)?;
        let ddl = Ddl::new(scope.store(), &scope.path);
        let after = before.map(|before| scope.relation(before.oid)).transpose()?;
        self.0.into_iter().try_for_each(|mut dependent| {
            if let (Some(before), Some(after)) = (before, &after) {
                dependent.each_query(&mut |query| rename_in_query(query, before, after));
            }
            dependent.write(scope, ddl)
        })
    }
}

impl Dependent {
    /// Its expressions that stand outside any query.
    fn expressions(&mut self) -> Vec<&mut Expr> {
        use Dependent as D;
        match self {
            D::Expressions { exprs, .. } | D::ParameterDefaults { exprs, .. } => exprs.iter_mut().collect(),
            D::Default { expr, .. }
            | D::Check { expr, .. }
            | D::DomainDefault { expr, .. }
            | D::DomainCheck { expr, .. }
            | D::Trigger { expr, .. } => vec![expr],
            D::Policy { conditions, .. } => conditions.iter_mut().flatten().collect(),
            D::Index { expressions, predicate, .. } => expressions.iter_mut().chain(predicate).collect(),
            D::Rule { .. } | D::View { .. } | D::Body { .. } => Vec::new(),
        }
    }

    /// Visits its outermost queries.
    fn each_query(&mut self, f: &mut dyn FnMut(&mut Query)) {
        match self {
            Dependent::View { query, .. } => f(query),
            Dependent::Rule { rule, .. } => rule.each_query(f),
            Dependent::Body { body, .. } => body.statements.iter_mut().for_each(|(query, _)| f(query)),
            other => {
                for expr in other.expressions() {
                    visit::rewrite(expr, 0, &mut |node, depth| {
                        if let (Expr::SubLink(link), 0) = (node, depth) {
                            f(&mut link.query);
                        }
                        depth == 0
                    });
                }
            }
        }
    }

    fn each_node(&mut self, f: &mut dyn FnMut(&mut Expr)) {
        let mut walk = |node: &mut Expr, _| {
            f(node);
            true
        };
        let exprs = self.expressions();
        if exprs.is_empty() {
            return self.each_query(&mut |query| visit::rewrite_query(query, 0, &mut walk));
        }
        exprs.into_iter().for_each(|expr| visit::rewrite(expr, 0, &mut walk));
    }

    fn write(self, scope: &StatementScope<'_>, ddl: Ddl<'_>) -> PgResult<()> {
        match self {
            Dependent::Rule { oid, table, rule } => {
                let texts = super::rule::texts_of(scope, &rule, &*scope.relation(table)?)?;
                ddl.change::<PgRewrite>(index_oids::REWRITE_OID, oid, |row| {
                    (row.ev_qual, row.ev_action) = texts
                })?;
            }
            Dependent::Expressions { object, column, table, exprs } => {
                let texts =
                    exprs.iter().map(|expr| printed(scope, expr, table)).collect::<PgResult<Vec<_>>>()?;
                ddl.set_object_column(
                    object,
                    column,
                    redoubt_functions::Datum::text(join_expressions(&texts)),
                )?;
            }
            Dependent::View { view, rule, query } => {
                let view = scope.relation(view)?;
                let live = view.desc.attrs.iter().filter(|attribute| !attribute.dropped);
                let names: Vec<Arc<str>> = live.map(|attribute| attribute.name.clone()).collect();
                let text = canonical_query(scope, &query, &names)?;
                ddl.change::<PgRewrite>(index_oids::REWRITE_OID, rule, |row| row.ev_action = text)?;
            }
            Dependent::Default { oid, table, expr } => {
                let text = printed(scope, &expr, table)?;
                ddl.change::<PgAttrdef>(index_oids::ATTRDEF_OID, oid, |row| row.adbin = text)?;
            }
            Dependent::Check { oid, table, expr } => {
                let text = printed(scope, &expr, table)?;
                ddl.change_constraint(oid, |row| row.conbin = Some(text))?;
            }
            Dependent::DomainDefault { domain, expr } => {
                let text = Some(canonical(scope, &expr, None)?);
                ddl.change::<PgType>(index_oids::TYPE_OID, domain, |row| {
                    (row.typdefault, row.typdefaultbin) = (text.clone(), text)
                })?;
            }
            Dependent::DomainCheck { oid, domain, expr } => {
                let text = canonical(scope, &expr, Some(&shape_of_domain(scope, domain)?))?;
                ddl.change_constraint(oid, |row| row.conbin = Some(text))?;
            }
            Dependent::Body { function, body } => {
                let text = Some(redoubt_statement::stored_text::canonical_body(scope, &body)?);
                ddl.change::<PgProc>(index_oids::PROC_OID, function, |row| row.prosqlbody = text)?;
            }
            Dependent::ParameterDefaults { function, exprs } => {
                let texts =
                    exprs.iter().map(|expr| canonical(scope, expr, None)).collect::<PgResult<Vec<_>>>()?;
                ddl.change::<PgProc>(index_oids::PROC_OID, function, |row| {
                    row.proargdefaults = Some(texts.join(", ").into())
                })?;
            }
            Dependent::Policy { oid, table, conditions } => {
                let [using, check] = conditions.map(|expr| expr.map(|expr| printed(scope, &expr, table)));
                let texts = (using.transpose()?, check.transpose()?);
                ddl.change::<PgPolicy>(index_oids::POLICY_OID, oid, |row| {
                    (row.polqual, row.polwithcheck) = texts
                })?;
            }
            Dependent::Trigger { oid, expr } => {
                let text = super::trigger::condition_text(scope, &expr)?;
                ddl.change_trigger(oid, |row| row.tgqual = Some(text))?;
            }
            Dependent::Index { oid, table, expressions, predicate } => {
                let print = |expr: &Expr| printed(scope, expr, table);
                let texts = expressions.iter().map(print).collect::<PgResult<Vec<_>>>()?;
                let predicate = predicate.as_ref().map(print).transpose()?;
                ddl.change_index(oid, |row| {
                    row.indexprs = (!texts.is_empty()).then(|| join_expressions(&texts).into());
                    row.indpred = predicate;
                })?;
            }
        }
        Ok(())
    }
}

pub(super) fn shape_of_domain(scope: &StatementScope<'_>, domain: Oid) -> PgResult<TableShape> {
    domain_shape(&scope.catalog().type_must(domain)?.row, &scope.catalog())
}

fn printed(scope: &StatementScope<'_>, expr: &Expr, table: Oid) -> PgResult<Arc<str>> {
    canonical(scope, expr, Some(&shape_of(&*scope.relation(table)?)))
}

impl Search<'_> {
    fn add(&mut self, object: ObjectAddress) {
        if self.known.insert(object) {
            self.named.push(object);
        }
    }

    /// Looks at one object that depends on a named one.
    fn take(&mut self, row: &PgDepend) -> PgResult<()> {
        let object = ObjectAddress::new(row.classid, row.objid);
        match row.classid {
            // The row type of a relation, an array, a domain: their names follow, or texts reach through them.
            class::TYPE => {
                let found = self.scope.catalog().type_by_oid(row.objid)?;
                if let Some(text) = found.as_ref().and_then(|found| found.typdefaultbin.as_ref()) {
                    let expr = read_over(self.scope, text, None)?;
                    self.found.push(Dependent::DomainDefault { domain: row.objid, expr });
                }
                self.add(object);
            }
            // A column whose type it is: its fields are named in texts about that table.
            class::RELATION if row.objsubid != 0 => self.add(object),
            _ if !self.read.insert(object) => {}
            class::RELATION => self.take_index(row.objid)?,
            class::REWRITE => self.take_rule(row.objid)?,
            class::ATTRDEF => {
                let (_, default) = self.ddl.find_oid::<PgAttrdef>(index_oids::ATTRDEF_OID, row.objid)?;
                let expr = self.read(&default.adbin, default.adrelid)?;
                self.found.push(Dependent::Default { oid: default.oid, table: default.adrelid, expr });
            }
            class::CONSTRAINT => self.take_constraint(row.objid)?,
            class::TRIGGER => {
                let (_, trigger) = self.ddl.find_oid::<PgTrigger>(index_oids::TRIGGER_OID, row.objid)?;
                if let Some(text) = &trigger.tgqual {
                    let table = self.scope.relation(trigger.tgrelid)?;
                    let expr = redoubt_statement::triggers::read_condition(&self.scope.env(), &table, text)?;
                    self.found.push(Dependent::Trigger { oid: trigger.oid, expr });
                }
            }
            class::POLICY => {
                let (_, policy) = self.ddl.find_oid::<PgPolicy>(index_oids::POLICY_OID, row.objid)?;
                let read =
                    |text: Option<Arc<str>>| text.map(|text| self.read(&text, policy.polrelid)).transpose();
                let conditions = [read(policy.polqual)?, read(policy.polwithcheck)?];
                self.found.push(Dependent::Policy { oid: policy.oid, table: policy.polrelid, conditions });
            }
            class::STATISTIC_EXT => {
                let found: PgStatisticExt = self.scope.catalog().row_by_oid(row.objid)?;
                self.take_expressions(object, "stxexprs", found.stxrelid, found.stxexprs)?;
            }
            class::PUBLICATION_REL => {
                let found: PgPublicationRel = self.scope.catalog().row_by_oid(row.objid)?;
                self.take_expressions(object, "prqual", found.prrelid, found.prqual)?;
            }
            class::PROC => {
                let function = self.scope.catalog().proc_by_oid(row.objid)?;
                let function = function.as_ref();
                if let Some(function) = function
                    && let Some(body) =
                        with_analysis(self.scope, |context| RoutineBody::read(function, context))?
                {
                    self.found.push(Dependent::Body { function: row.objid, body });
                }
                if let Some(list) = function.and_then(|row| row.proargdefaults.as_deref())
                    && let Expr::Row { fields: exprs, .. } =
                        read_over(self.scope, &format!("ROW({list})"), None)?
                {
                    self.found.push(Dependent::ParameterDefaults { function: row.objid, exprs });
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn read(&self, text: &str, table: Oid) -> PgResult<Expr> {
        read_expression(self.scope, text, &*self.scope.relation(table)?)
    }

    fn take_expressions(
        &mut self,
        object: ObjectAddress,
        column: &'static str,
        table: Oid,
        texts: Option<Arc<str>>,
    ) -> PgResult<()> {
        let Some(texts) = texts else { return Ok(()) };
        let exprs =
            split_expressions(&texts).iter().map(|text| self.read(text, table)).collect::<PgResult<_>>()?;
        self.found.push(Dependent::Expressions { object, column, table, exprs });
        Ok(())
    }

    fn take_index(&mut self, oid: Oid) -> PgResult<()> {
        let Some(index) = self.scope.catalog().index_by_oid(oid)? else { return Ok(()) };
        let texts = index.row.indexprs.as_deref().map(split_expressions).unwrap_or_default();
        let read = |text: &Arc<str>| self.read(text, index.table);
        let expressions = texts.iter().map(read).collect::<PgResult<Vec<_>>>()?;
        let predicate = index.row.indpred.as_ref().map(read).transpose()?;
        if !expressions.is_empty() || predicate.is_some() {
            self.found.push(Dependent::Index { oid, table: index.table, expressions, predicate });
        }
        Ok(())
    }

    fn take_rule(&mut self, oid: Oid) -> PgResult<()> {
        let (_, rule) = self.ddl.find_oid::<PgRewrite>(index_oids::REWRITE_OID, oid)?;
        let relation = self.scope.relation(rule.ev_class)?;
        if rule.ev_type != '1' {
            let rule = Box::new(with_analysis(self.scope, |context| Rule::read(&rule, &relation, context))?);
            self.found.push(Dependent::Rule { oid, table: relation.oid, rule });
            return Ok(());
        }
        let query = Box::new(read_query(self.scope, &relation)?);
        self.found.push(Dependent::View { view: relation.oid, rule: oid, query });
        Ok(())
    }

    fn take_constraint(&mut self, oid: Oid) -> PgResult<()> {
        let (_, row) = self.ddl.find_oid::<PgConstraint>(index_oids::CONSTRAINT_OID, oid)?;
        let Some(text) = row.conbin.as_ref().filter(|_| row.contype == 'c') else { return Ok(()) };
        if row.conrelid == 0 {
            let shape = shape_of_domain(self.scope, row.contypid)?;
            let expr = read_over(self.scope, text, Some(&shape))?;
            self.found.push(Dependent::DomainCheck { oid, domain: row.contypid, expr });
            return Ok(());
        }
        let expr = self.read(text, row.conrelid)?;
        self.found.push(Dependent::Check { oid, table: row.conrelid, expr });
        Ok(())
    }
}
