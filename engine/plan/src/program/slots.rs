//! Visits the slots that a program's steps refer to.

use super::{AssignmentTarget, Program, Step};
use crate::slot::Slot;

/// How a step uses a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotUse {
    /// The step reads the slot and, for an argument list, the slots that follow it.
    Read,
    /// The step writes a boolean, an integer or NULL.
    WriteBoolOrInteger,
    /// The step writes a value that may own memory.
    WriteOwningMemory,
}

impl Program {
    /// Visits every slot reference of the program, excluding those inside subqueries.
    pub fn visit_slots(&mut self, visit: &mut dyn FnMut(&mut Slot, SlotUse)) {
        self.steps.iter_mut().for_each(|step| step.visit_slots(visit));
    }
}

impl Step {
    fn visit_slots(&mut self, visit: &mut dyn FnMut(&mut Slot, SlotUse)) {
        use SlotUse::{Read, WriteBoolOrInteger, WriteOwningMemory};
        let (read, out, written) = match self {
            Step::Unsupported(_) | Step::Jump(_) => return,
            Step::JumpUnless { condition: arg, .. }
            | Step::JumpIfNotNull { value: arg, .. }
            | Step::Require(arg) => {
                return visit(arg, Read);
            }
            Step::SubPlan { out, .. } => return visit(out, WriteOwningMemory),
            Step::Fast { left, right, out, .. } => {
                visit(left, Read);
                (right, out, WriteBoolOrInteger)
            }
            Step::And { arg, out, .. }
            | Step::Or { arg, out, .. }
            | Step::Not { arg, out }
            | Step::IsNull { arg, out, .. }
            | Step::RowIsNull { arg, out, .. }
            | Step::BooleanTest { arg, out, .. }
            | Step::Distinct { args: arg, out, .. } => (arg, out, WriteBoolOrInteger),
            Step::Copy { from: arg, to: out }
            | Step::Call { args: arg, out, .. }
            | Step::NullIf { args: arg, out, .. }
            | Step::MinMax { args: arg, out, .. }
            | Step::MakeArray { args: arg, out, .. }
            | Step::Field { arg, out, .. }
            | Step::ViaText { arg, out, .. }
            | Step::CheckDomain { arg, out, .. } => (arg, out, WriteOwningMemory),
            Step::MakeRow(make) => (&mut make.first_field_slot, &mut make.out, WriteOwningMemory),
            Step::ArrayOp(op) => {
                visit(&mut op.args, Read);
                (&mut op.array, &mut op.out, WriteBoolOrInteger)
            }
            Step::Subscript(op) => {
                subscript_slots(&mut op.indexes).for_each(|slot| visit(slot, Read));
                (&mut op.container, &mut op.out, WriteOwningMemory)
            }
            Step::Store(op) => {
                if let AssignmentTarget::Subscript { indexes, .. } = &mut op.part {
                    subscript_slots(indexes).for_each(|slot| visit(slot, Read));
                }
                visit(&mut op.old_value, Read);
                (&mut op.new_part, &mut op.out, WriteOwningMemory)
            }
            Step::ArrayCast(cast) => {
                visit(&mut cast.element_slot, WriteOwningMemory);
                cast.cast.program.visit_slots(visit);
                visit(&mut cast.cast.slot, Read);
                (&mut cast.arg, &mut cast.out, WriteOwningMemory)
            }
        };
        visit(read, Read);
        visit(out, written);
    }
}

fn subscript_slots(indexes: &mut [(Option<Slot>, Option<Slot>)]) -> impl Iterator<Item = &mut Slot> {
    indexes.iter_mut().flat_map(|(lower, upper)| [lower, upper]).flatten()
}
