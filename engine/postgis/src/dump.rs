//! `ST_Dump` and its variants, which return a row for each part, ring, segment or point of a geometry, together with
//! its index path.

use crate::calls::{postgis_error, result_row};
use crate::model::{Coord, Geometry, Shape};
use crate::set;
use redoubt_error::PgResult;
use redoubt_extensions::calls::build_array;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{CallContext, Datum, interrupts, memory, types};

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    x.set_returning_function(
        "st_dump(geometry) setof geometry_dump",
        set!(ctx, |g: Geometry| DumpBuilder::run(ctx, &g, |dump, leaf| dump.emit_row(&[], leaf.clone()))?),
    );
    x.set_returning_function(
        "st_dumppoints(geometry) setof geometry_dump",
        set!(ctx, |g: Geometry| {
            DumpBuilder::run(ctx, &g, |dump, leaf| {
                dump.emit_vertex_runs(leaf, 1, |run| Shape::Point(Some(run[0])))
            })?
        }),
    );
    x.set_returning_function(
        "st_dumpsegments(geometry) setof geometry_dump",
        set!(ctx, |g: Geometry| {
            DumpBuilder::run(ctx, &g, |dump, leaf| {
                if leaf.has_arc() {
                    Ok(())
                } else {
                    dump.emit_vertex_runs(leaf, 2, |run| Shape::LineString(run.into()))
                }
            })?
        }),
    );
    x.set_returning_function(
        "st_dumprings(geometry) setof geometry_dump",
        set!(ctx, |g: Geometry| {
            let Shape::Polygon(_) = g.shape else {
                return Err(postgis_error("ST_DumpRings takes only a polygon"));
            };
            DumpBuilder::run(ctx, &g, |dump, leaf| {
                leaf.paths()
                    .zip(0..)
                    .try_for_each(|(ring, at)| dump.emit_row(&[at], Shape::Polygon(vec![ring.into()])))
            })?
        }),
    );
}

type DumpVisitor = fn(&mut DumpBuilder<'_>, &Shape) -> PgResult<()>;

struct DumpBuilder<'a> {
    ctx: &'a CallContext<'a>,
    input_geometry: &'a Geometry,
    index_path: Vec<i32>,
    rows: Vec<Datum>,
}

impl DumpBuilder<'_> {
    fn run(ctx: &CallContext<'_>, input_geometry: &Geometry, visit: DumpVisitor) -> PgResult<Vec<Datum>> {
        let mut dump = DumpBuilder { ctx, input_geometry, index_path: Vec::new(), rows: Vec::new() };
        if !input_geometry.is_empty() {
            dump.visit_members(&input_geometry.shape, visit)?;
        }
        Ok(dump.rows)
    }

    fn visit_members(&mut self, shape: &Shape, visit: DumpVisitor) -> PgResult<()> {
        let Shape::Collection(_, members) = shape else { return visit(self, shape) };
        for (member, at) in members.iter().zip(1..) {
            self.index_path.push(at);
            self.visit_members(member, visit)?;
            self.index_path.pop();
        }
        Ok(())
    }

    /// Emits a result row for each run of `length` consecutive vertices of a shape.
    fn emit_vertex_runs(
        &mut self,
        leaf: &Shape,
        length: usize,
        shape: fn(&[Coord]) -> Shape,
    ) -> PgResult<()> {
        let has_rings = matches!(leaf, Shape::Polygon(_) | Shape::Triangle(_));
        for (path, ring) in leaf.paths().zip(1..) {
            for (run, at) in path.windows(length).zip(1..) {
                self.emit_row(&[ring, at][usize::from(!has_rings)..], shape(run))?;
            }
        }
        Ok(())
    }

    fn emit_row(&mut self, steps: &[i32], shape: Shape) -> PgResult<()> {
        interrupts::check()?;
        let path = build_array(types::INT4, self.index_path.iter().chain(steps).copied()).into_datum()?;
        memory::push_value_checked(
            &mut self.rows,
            result_row(self.ctx, vec![path, self.input_geometry.with_shape(shape).into_datum()?])?,
        )
    }
}
