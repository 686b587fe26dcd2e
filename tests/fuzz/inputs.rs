//! Feeds damaged input to a parser. Each crate with such a test includes this file as its module `fuzz`.
//!
//! In `cargo test`, the inputs are seeded changes of the samples. In a program that `tests/fuzz/run` has built, libFuzzer chooses them.
//! So a fuzz target is an ordinary test, which reaches private parsers and cannot go stale.
#![allow(dead_code, unexpected_cfgs, unsafe_code, clippy::print_stderr)] // A crate uses only a part, and libFuzzer has a C interface.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// The number of seeded inputs for a parser.
const INPUTS: usize = 300;

/// Bytes that end or nest something, or are at the edge of a range.
const SPECIAL: &[u8] = b"\0\x01\x7f\x80\xff\n /.:,-=\"\\{}[]09";

/// Calls `check` with the samples, and with many changes of them.
pub(crate) fn bytes(samples: &[impl AsRef<[u8]>], mut check: impl FnMut(&[u8])) {
    let samples = Vec::from_iter(samples.iter().map(AsRef::as_ref));
    #[cfg(fuzzing)]
    guided::run(&samples, &mut check);
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut below = |end: usize| {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        (state >> 33) as usize % end.max(1)
    };
    for (round, sample) in samples.iter().cycle().take(INPUTS).enumerate() {
        let mut input = sample.to_vec();
        for _ in 0..round / samples.len() % 4 {
            change(&mut input, &mut below);
        }
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| check(&input))) {
            eprintln!("the input: b\"{}\"", input.escape_ascii());
            resume_unwind(panic);
        }
    }
}

/// Does the same for a parser of text.
pub(crate) fn text(samples: &[&str], mut check: impl FnMut(&str)) {
    bytes(samples, |input| check(&String::from_utf8_lossy(input)));
}

fn change(input: &mut Vec<u8>, below: &mut impl FnMut(usize) -> usize) {
    // Binary formats are mostly padding.
    let used = Vec::from_iter((0..input.len()).filter(|at| input[*at] != 0));
    let Some(&at) = used.get(below(used.len())) else {
        return;
    };
    let end = input.len().min(at + 1 + below(16));
    match below(8) {
        0 => drop(input.drain(at..end)),
        1 => drop(input.splice(at..at, input[at..end].repeat(1 + below(4)))),
        2 => input.truncate(at),
        3 | 4 => input[at] ^= 1 << below(8),
        _ => input[at] = SPECIAL[below(SPECIAL.len())],
    }
}

#[cfg(fuzzing)]
mod guided {
    use std::ffi::{CString, c_char, c_int};
    use std::sync::atomic::{AtomicPtr, Ordering};

    type Check<'a> = &'a mut dyn FnMut(&[u8]);

    /// libFuzzer gives its callback no context.
    static CHECK: AtomicPtr<()> = AtomicPtr::new(std::ptr::null_mut());

    unsafe extern "C" {
        fn LLVMFuzzerRunDriver(
            count: *mut c_int,
            arguments: *mut *const *const c_char,
            callback: extern "C" fn(*const u8, usize) -> c_int,
        ) -> c_int;
    }

    extern "C" fn callback(input: *const u8, length: usize) -> c_int {
        let check = CHECK.load(Ordering::Relaxed).cast::<Check<'_>>();
        // SAFETY: `run` keeps the check alive, and libFuzzer the input.
        unsafe { (*check)(std::slice::from_raw_parts(input, length)) };
        0
    }

    /// Runs libFuzzer with the arguments in `ORC_FUZZ`, of which the last is the directory of its inputs.
    pub(super) fn run(samples: &[&[u8]], mut check: Check<'_>) {
        let line = std::env::var("ORC_FUZZ").expect("tests/fuzz/run sets it");
        let corpus = line.rsplit(' ').next().expect("a directory");
        for (index, sample) in samples.iter().enumerate() {
            std::fs::write(format!("{corpus}/sample-{index}"), sample).expect("it is writable");
        }
        let words = ["fuzz"].into_iter().chain(line.split(' '));
        let words = Vec::from_iter(words.map(|word| CString::new(word).expect("a text")));
        let pointers = Vec::from_iter(words.iter().map(|word| word.as_ptr()));
        let (mut count, mut arguments) = (pointers.len() as c_int, pointers.as_ptr());
        CHECK.store((&raw mut check).cast(), Ordering::Relaxed);
        // SAFETY: the arguments outlive the call.
        unsafe { LLVMFuzzerRunDriver(&raw mut count, &raw mut arguments, callback) };
    }
}
