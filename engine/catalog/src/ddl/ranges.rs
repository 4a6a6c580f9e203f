//! Range types. Each is created with a multirange type, constructor functions for both, and a cast from range to
//! multirange.

use super::functions::NewFunction;
use super::types::default_type_row;
use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::rows::{PgCast, PgProc, PgRange, PgType};
use redoubt_error::{PgResult, code};
use redoubt_functions::{Oid, types};
use std::sync::Arc;

/// OIDs of the functions that all range types share: input, output, receive, send.
const RANGE_IO_FUNCTIONS: [Oid; 4] = [3834, 3835, 3836, 3837];
const MULTIRANGE_IO_FUNCTIONS: [Oid; 4] = [4231, 4232, 4233, 4234];
const RANGE_TYPANALYZE: Oid = 3916;
const MULTIRANGE_TYPANALYZE: Oid = 4242;

/// The owner of the constructor functions created with a range type.
const BOOTSTRAP_SUPERUSER: Oid = 10;
const INTERNAL_LANGUAGE: Oid = 12;

/// The definition of a range type to create.
#[derive(Clone, Debug)]
pub struct NewRange {
    /// The type name.
    pub name: Arc<str>,
    /// The type's schema.
    pub namespace: Oid,
    /// The owning role.
    pub owner: Oid,
    /// The schema and name of the multirange type. If `None`, they are derived from the range type's.
    pub multirange: Option<(Oid, Arc<str>)>,
    /// The `pg_range` row, which gives the subtype. The range and multirange OIDs are assigned on creation.
    pub range: PgRange,
}

/// Derives the default multirange type name: `textmultirange` for `textrange`, `span_multirange` for `span`.
fn multirange_name(range: &str) -> String {
    let name = match range.find("range") {
        Some(at) => format!("{}multirange{}", &range[..at], &range[at + "range".len()..]),
        None => {
            const MULTIRANGE_SUFFIX: &str = "_multirange";
            let mut end = range.len().min(super::MAX_NAME_BYTES - MULTIRANGE_SUFFIX.len());
            while !range.is_char_boundary(end) {
                end -= 1;
            }
            format!("{}{MULTIRANGE_SUFFIX}", &range[..end])
        }
    };
    super::truncate_name(&name).to_owned()
}

impl Ddl<'_> {
    /// Creates a range type with its multirange type, array types, constructors and cast, and returns its OID.
    ///
    /// # Errors
    /// `42710` if one of the type names is in use. Also fails if a catalog page cannot be written.
    pub fn create_range(&self, new: &NewRange) -> PgResult<Oid> {
        self.check_type_name(new.namespace, &new.name)?;
        let subtype = self.catalog_view().require_type(new.range.rngsubtype)?;
        let align = if subtype.typalign == 'd' { 'd' } else { 'i' };
        let (array, multirange) = (self.allocate_oid()?, self.allocate_oid()?);
        let (multirange_array, oid) = (self.allocate_oid()?, self.allocate_oid()?);
        let row = PgType {
            typtype: 'r',
            typcategory: 'R',
            typalign: align,
            typanalyze: RANGE_TYPANALYZE,
            typarray: array,
            ..default_type_row(oid, &new.name, new.namespace, new.owner, RANGE_IO_FUNCTIONS)
        };
        self.insert_type(&row)?;
        let (multirange_schema, multirange_name) = self.multirange_schema_and_name(new)?;
        let multirange_row = PgType {
            typtype: 'm',
            typcategory: 'R',
            typalign: align,
            typanalyze: MULTIRANGE_TYPANALYZE,
            typarray: multirange_array,
            ..default_type_row(
                multirange,
                &multirange_name,
                multirange_schema,
                new.owner,
                MULTIRANGE_IO_FUNCTIONS,
            )
        };
        self.insert_type(&multirange_row)?;
        let range = PgRange { rngtypid: oid, rngmultitypid: multirange, ..new.range.clone() };
        self.insert_range(&range)?;
        self.create_array_type(array, &row)?;
        self.create_array_type(multirange_array, &multirange_row)?;
        self.create_range_functions(&row, &multirange_row, range.rngsubtype)?;
        Ok(oid)
    }

    fn multirange_schema_and_name(&self, new: &NewRange) -> PgResult<(Oid, Arc<str>)> {
        if let Some((namespace, name)) = &new.multirange {
            self.check_type_name(*namespace, name)?;
            return Ok((*namespace, name.clone()));
        }
        let name = multirange_name(&new.name);
        self.check_type_name(new.namespace, &name).map_err(|error| {
            if error.code() != code::DUPLICATE_OBJECT {
                return error;
            }
            error
                .detail(format!("Failed while creating a multirange type for type \"{}\".", new.name))
                .hint("You can manually specify a multirange type name using the \"multirange_type_name\" attribute.")
        })?;
        Ok((new.namespace, name.into()))
    }

    fn insert_range(&self, range: &PgRange) -> PgResult<()> {
        self.insert(range)?;
        let address = ObjectAddress::type_(range.rngtypid);
        let multirange = ObjectAddress::type_(range.rngmultitypid);
        self.record_dependency(multirange, address, DependencyKind::Internal)?;
        let referenced = [
            ObjectAddress::type_(range.rngsubtype),
            ObjectAddress::new(class::OPCLASS, range.rngsubopc),
            ObjectAddress::new(class::COLLATION, range.rngcollation),
            ObjectAddress::new(class::PROC, range.rngcanonical),
            ObjectAddress::new(class::PROC, range.rngsubdiff),
        ];
        self.record_dependencies(address, &referenced, DependencyKind::Normal)
    }

    /// Creates the range and multirange constructor functions, and the cast that uses the one-argument multirange
    /// constructor.
    fn create_range_functions(&self, range: &PgType, multirange: &PgType, subtype: Oid) -> PgResult<()> {
        self.create_constructor(range, "range_constructor2", &[subtype, subtype], 0)?;
        self.create_constructor(range, "range_constructor3", &[subtype, subtype, types::TEXT], 0)?;
        self.create_constructor(multirange, "multirange_constructor0", &[], 0)?;
        let function = self.create_constructor(multirange, "multirange_constructor1", &[range.oid], 0)?;
        self.create_constructor(multirange, "multirange_constructor2", &[range.typarray], range.oid)?;
        let cast = PgCast {
            oid: self.allocate_oid()?,
            castsource: range.oid,
            casttarget: multirange.oid,
            castfunc: function,
            castcontext: 'e',
            castmethod: 'f',
        };
        self.insert(&cast)?;
        let parts_of = [
            ObjectAddress::type_(range.oid),
            ObjectAddress::type_(multirange.oid),
            ObjectAddress::new(class::PROC, function),
        ];
        let address = ObjectAddress::new(class::CAST, cast.oid);
        self.record_dependencies(address, &parts_of, DependencyKind::Internal)
    }

    /// Creates a constructor function for `result_type`. `variadic` is the element type of its VARIADIC argument, or 0
    /// if it has none.
    fn create_constructor(
        &self,
        result_type: &PgType,
        symbol: &str,
        arguments: &[Oid],
        variadic: Oid,
    ) -> PgResult<Oid> {
        let is_variadic = variadic != 0;
        let row = PgProc {
            oid: 0,
            proname: result_type.typname.clone(),
            pronamespace: result_type.typnamespace,
            proowner: BOOTSTRAP_SUPERUSER,
            prolang: INTERNAL_LANGUAGE,
            procost: 1.0,
            prorows: 0.0,
            provariadic: variadic,
            prosupport: 0,
            prokind: 'f',
            prosecdef: false,
            proleakproof: false,
            // Range constructors are not strict, because a NULL bound means unbounded.
            proisstrict: result_type.typtype == 'm',
            proretset: false,
            provolatile: 'i',
            proparallel: 's',
            pronargs: arguments.len() as i16,
            pronargdefaults: 0,
            prorettype: result_type.oid,
            proargtypes: arguments.to_vec(),
            proallargtypes: is_variadic.then(|| arguments.to_vec()),
            proargmodes: is_variadic.then(|| vec!['v']),
            proargnames: None,
            proargdefaults: None,
            protrftypes: None,
            prosrc: symbol.into(),
            probin: None,
            prosqlbody: None,
            proconfig: None,
            proacl: None,
        };
        let oid = self
            .create_function(&NewFunction { row, aggregate: None, referenced_objects: Vec::new() }, None)?;
        let function = ObjectAddress::new(class::PROC, oid);
        self.record_dependency(function, ObjectAddress::type_(result_type.oid), DependencyKind::Internal)?;
        Ok(oid)
    }
}

#[cfg(test)]
mod tests {
    use super::multirange_name;

    #[test]
    fn multirange_name_is_derived_from_range_name() {
        for (range, expect) in [
            ("textrange", "textmultirange"),
            ("range_of_ranges", "multirange_of_ranges"),
            ("span", "span_multirange"),
        ] {
            assert_eq!(multirange_name(range), expect);
        }
        assert_eq!(multirange_name(&"s".repeat(63)).len(), 63);
    }
}
