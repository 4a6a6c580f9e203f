//! A per-statement cache of the most recent arguments of predicates and distance functions, together with their
//! indexes. A join or a scan passes the same geometry many times.

use super::parts::{IndexedShape, PlanarParts};
use super::relate::split_into_layers;
use crate::model::Kind;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_functions::extension::{FromDatum, cached_for_statement};
use redoubt_functions::{Datum, Env};
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

const MAX_PREPARED_GEOMETRIES: usize = 16;
/// The size limit for geometries that stay in the statement's cache although no row refers to them any more. It counts
/// their stored bytes; their indexes take about ten times as much memory.
const MAX_UNREFERENCED_BYTES: usize = 4 << 20;

/// A cache entry: a geometry's stored bytes, and its decoded and indexed form.
type CacheEntry = (Arc<[u8]>, Rc<PreparedGeometry>);

/// The cached geometries, with the most recently used first.
#[derive(Default)]
struct PreparedCache(RefCell<Vec<CacheEntry>>);

/// Like `scalar!`, but for a closure whose first two arguments are [`GeometryArg`]s.
macro_rules! of_operands {
    (|$a:ident, $b:ident $(, $name:ident: $type:ty)?| $body:expr) => {
        crate::scalar!(ctx, |$a: &redoubt_functions::Datum, $b: &redoubt_functions::Datum $(, $name: $type)?| {
            let ($a, $b) = (GeometryArg::new(ctx.env, $a)?, GeometryArg::new(ctx.env, $b)?);
            $body
        })
    };
}
pub(super) use of_operands;

/// A geometry argument whose decoded and indexed form may already be in the statement's cache.
#[derive(Clone, Copy)]
pub struct GeometryArg<'a> {
    pub stored: StoredGeometry<'a>,
    env: &'a dyn Env,
    shared_bytes: Option<&'a Arc<[u8]>>,
}

impl<'a> GeometryArg<'a> {
    pub fn new(env: &'a dyn Env, datum: &'a Datum) -> PgResult<Self> {
        let shared_bytes = if let Datum::Extension { bytes, .. } = datum { Some(bytes) } else { None };
        Ok(GeometryArg { stored: StoredGeometry::from_datum(datum)?, env, shared_bytes })
    }

    pub fn get_or_prepare(&self) -> PgResult<Rc<PreparedGeometry>> {
        let Some(bytes) = self.shared_bytes.filter(|_| self.stored.kind != Kind::Point) else {
            return self.prepare();
        };
        let recent = cached_for_statement::<PreparedCache>(self.env);
        let mut recent = recent.0.borrow_mut();
        if let Some(found) = recent.iter().position(|entry| Arc::ptr_eq(&entry.0, bytes) || entry.0 == *bytes)
        {
            recent[..=found].rotate_right(1);
            recent[0].0 = bytes.clone();
            return Ok(recent[0].1.clone());
        }
        let prepared = self.prepare()?;
        recent.truncate(MAX_PREPARED_GEOMETRIES - 1);
        let mut idle_bytes = 0;
        recent.retain(|(bytes, _)| {
            let is_idle = Arc::strong_count(bytes) == 1;
            idle_bytes += if is_idle { bytes.len() } else { 0 };
            !is_idle || idle_bytes <= MAX_UNREFERENCED_BYTES
        });
        recent.insert(0, (bytes.clone(), prepared.clone()));
        Ok(prepared)
    }

    pub fn has_arc(&self) -> PgResult<bool> {
        Ok(self.stored.kind >= Kind::GeometryCollection && self.get_or_prepare()?.has_arc)
    }

    fn prepare(&self) -> PgResult<Rc<PreparedGeometry>> {
        let shape = self.stored.decode()?.shape;
        let indexed = IndexedShape::new(PlanarParts::from_shape(&shape)?);
        let is_collection =
            matches!(self.stored.kind, Kind::GeometryCollection | Kind::Tin | Kind::PolyhedralSurface);
        let may_members_overlap =
            is_collection && (indexed.parts.polygons.len() > 1 || indexed.parts.has_mixed_dimensions());
        Ok(Rc::new(PreparedGeometry {
            indexed,
            may_members_overlap,
            has_arc: shape.has_arc(),
            layers_by_dimension: OnceCell::new(),
        }))
    }
}

pub struct PreparedGeometry {
    pub indexed: IndexedShape,
    /// Whether the geometry is a collection whose members may cover each other's boundaries.
    pub may_members_overlap: bool,
    has_arc: bool,
    layers_by_dimension: OnceCell<Vec<IndexedShape>>,
}

impl PreparedGeometry {
    /// Splits the geometry into layers, one per dimension in ascending order; there is always at least one. A layer
    /// contains the parts of its dimension, minus what is covered by parts of a higher dimension.
    pub fn layers_by_dimension(&self) -> PgResult<&[IndexedShape]> {
        if !self.may_members_overlap {
            return Ok(std::slice::from_ref(&self.indexed));
        }
        if let Some(known) = self.layers_by_dimension.get() {
            return Ok(known);
        }
        let made = split_into_layers(self.indexed.parts.clone())?;
        Ok(self.layers_by_dimension.get_or_init(|| made))
    }
}
