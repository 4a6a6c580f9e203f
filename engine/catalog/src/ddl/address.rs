//! Object addresses and the kinds of dependency between objects.

use redoubt_functions::Oid;

/// Identifies a database object by its catalog, its OID and, for a column, its attribute number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectAddress {
    /// OID of the catalog, see [`crate::ddl::class`].
    pub class: Oid,
    /// OID of the object.
    pub object: Oid,
    /// Attribute number of a column, 0 for the whole object.
    pub sub_id: i32,
}

impl ObjectAddress {
    /// Returns the address of a whole object.
    pub const fn new(class: Oid, object: Oid) -> Self {
        ObjectAddress { class, object, sub_id: 0 }
    }

    /// Returns the address of a column.
    pub const fn column(relation: Oid, attnum: i16) -> Self {
        ObjectAddress { class: super::class::RELATION, object: relation, sub_id: attnum as i32 }
    }

    /// Returns the address of a relation.
    pub const fn relation(oid: Oid) -> Self {
        Self::new(super::class::RELATION, oid)
    }

    /// Returns the address of a type.
    pub const fn type_(oid: Oid) -> Self {
        Self::new(super::class::TYPE, oid)
    }

    /// Returns the catalog that contains the object's row.
    pub(crate) fn catalog(&self) -> redoubt_error::PgResult<&'static crate::SystemCatalog> {
        const LARGE_OBJECT_METADATA: Oid = 2995;
        let catalog =
            if self.class == super::class::LARGE_OBJECT { LARGE_OBJECT_METADATA } else { self.class };
        let unknown =
            || redoubt_error::PgError::internal(format!("unrecognized object class: {}", self.class));
        crate::system_catalog(catalog).ok_or_else(unknown)
    }

    /// Whether this is a pinned system object, which cannot be dropped.
    pub fn is_pinned(&self) -> bool {
        // initdb creates the schema `public` and the databases, but users may drop them. A large object's OID can be
        // chosen by its creator.
        let exempt = matches!(self.class, super::class::DATABASE | super::class::LARGE_OBJECT)
            || (self.class == super::class::NAMESPACE && self.object == 2200);
        self.object < super::FIRST_UNPINNED_OID && !exempt
    }
}

/// What happens to the dependent object when the referenced one is dropped (`pg_depend.deptype`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DependencyKind {
    /// The dependent object must be dropped first, unless CASCADE is specified.
    Normal,
    /// The dependent object is dropped automatically.
    Auto,
    /// The dependent object is part of the referenced object, and cannot be dropped by itself.
    Internal,
    /// The dependency of a partition's object on the corresponding object of the partitioned parent.
    PartitionPrimary,
    /// The dependency of a partition's object on the partition itself.
    PartitionSecondary,
    /// The dependent object is a member of the extension.
    Extension,
    /// The dependent object is dropped with the extension, but may also be dropped by itself.
    AutoExtension,
}

impl DependencyKind {
    /// Returns the letter that represents this kind in `pg_depend.deptype`.
    pub fn deptype_code(self) -> char {
        match self {
            DependencyKind::Normal => 'n',
            DependencyKind::Auto => 'a',
            DependencyKind::Internal => 'i',
            DependencyKind::PartitionPrimary => 'P',
            DependencyKind::PartitionSecondary => 'S',
            DependencyKind::Extension => 'e',
            DependencyKind::AutoExtension => 'x',
        }
    }

    /// Returns the kind for a `deptype` letter.
    pub fn from_letter(letter: char) -> Option<Self> {
        Some(match letter {
            'n' => DependencyKind::Normal,
            'a' => DependencyKind::Auto,
            'i' => DependencyKind::Internal,
            'P' => DependencyKind::PartitionPrimary,
            'S' => DependencyKind::PartitionSecondary,
            'e' => DependencyKind::Extension,
            'x' => DependencyKind::AutoExtension,
            _ => return None,
        })
    }
}
