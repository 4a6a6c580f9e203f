//! Confines threads, and the threads and processes that they start, to a set of cores.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// A set of cores, numbered as the kernel does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cores(CpuSet);

impl Cores {
    /// Returns the cores that the calling thread may use.
    pub fn allowed() -> Result<Cores, String> {
        sched_getaffinity(None).map(Cores).map_err(|error| format!("sched_getaffinity: {error}"))
    }

    /// Returns the last core and the others, or `None` if there is only one.
    pub fn split_last(self) -> Option<(Cores, Cores)> {
        let core = (0..CpuSet::MAX_CPU).rfind(|core| self.0.is_set(*core))?;
        let (mut last, mut others) = (CpuSet::new(), self.0);
        last.set(core);
        others.unset(core);
        (others.count() > 0).then_some((Cores(last), Cores(others)))
    }

    /// Runs `work` on these cores. The threads and processes that it starts stay on them after it returns.
    pub fn run<T>(self, work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let before = Cores::allowed()?;
        self.bind_calling_thread()?;
        let result = work();
        before.bind_calling_thread().and(result)
    }

    fn bind_calling_thread(self) -> Result<(), String> {
        sched_setaffinity(None, &self.0).map_err(|error| format!("sched_setaffinity: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cores(numbers: &[usize]) -> Cores {
        let mut set = CpuSet::new();
        numbers.iter().for_each(|core| set.set(*core));
        Cores(set)
    }

    #[test]
    fn splits_off_the_last_core() {
        assert_eq!(cores(&[1, 4, 6]).split_last(), Some((cores(&[6]), cores(&[1, 4]))));
        assert_eq!(cores(&[3]).split_last(), None);
    }

    #[test]
    fn new_threads_inherit_the_cores_and_the_caller_gets_its_own_back() {
        let all = Cores::allowed().unwrap();
        let one = all.split_last().map_or(all, |(last, _)| last);
        assert_eq!(one.run(|| std::thread::spawn(Cores::allowed).join().unwrap()), Ok(one));
        assert_eq!(Cores::allowed(), Ok(all));
    }
}
