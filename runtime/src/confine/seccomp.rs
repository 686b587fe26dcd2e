//! Compiles the system call filter to BPF, without a C library.
//!
//! The lists of allowed calls are in [`super::syscalls`] and [`super::syscalls_32`]. Compiling takes well under a
//! millisecond, so nothing is cached on disk. A shim keeps the compiled filter for every `exec`.

use std::collections::{BTreeMap, BTreeSet};

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch,
};

use super::caps::{Caps, SYS_ADMIN};
use super::syscalls::{self, Call};
use super::syscalls_32::Arch32;

/// Programs to install in this order. The kernel runs all of them and applies the strictest result.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter(pub(crate) Vec<BpfProgram>);

/// Flags of clone(2) that create namespaces, which many exploits need: `CLONE_NEW*` except `NEWTIME`, which shares
/// its bit with the exit signal.
const NEW_NAMESPACES: u64 = 0x7E02_0000;

/// Address families that a container may use, as in Docker's filter. It excludes AF_ALG (CVE-2026-31431), AF_VSOCK,
/// which reaches the hypervisor and its other guests, and families that the kernel has removed.
const FAMILIES: [u64; 36] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 13, 14, 15, 16, 17, 18, 21, 22, 24, 26, 27, 28, 29, 30, 31,
    32, 33, 35, 36, 39, 41, 42, 43, 44, 45,
];

/// Allowed arguments of personality(2): Linux, with and without UNAME26, for 32-bit programs, and querying.
const PERSONALITIES: [u64; 5] = [0x0, 0x0008, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// Calls that are allowed only with certain arguments.
const CONDITIONAL: [Call; 3] = [
    ("clone", libc::SYS_clone),
    ("personality", libc::SYS_personality),
    ("socket", libc::SYS_socket),
];

/// Compiles the filter for processes whose bounding set is `caps`.
///
/// # Errors
/// Fails if there is no filter for the host's architecture. Containers then need `seccomp:unconfined`.
pub(crate) fn compile(caps: Caps) -> Result<Filter, String> {
    compile_with(Arch32::OF_HOST, caps)
}

fn compile_with(compat: Arch32, caps: Caps) -> Result<Filter, String> {
    let mut calls = unconditional(caps);
    calls.extend(CONDITIONAL);
    let native = allow_list(&calls, caps)?;
    Ok(Filter(vec![
        restrict_to_arch(native[ARCH_CHECK].k, native)?,
        restrict_to_arch(compat as u32, allow_list(&compat.translate(&calls), caps)?)?,
        missing_calls(compat, caps),
    ]))
}

fn allow_list(calls: &[Call], caps: Caps) -> Result<BpfProgram, String> {
    let arch: TargetArch = std::env::consts::ARCH
        .try_into()
        .map_err(|_| format!("there is no seccomp filter for {}", std::env::consts::ARCH))?;
    let refuse = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    let mut rules = rules(calls, caps)?;
    let plain = Vec::from_iter(
        rules
            .extract_if(.., |_, conditions| conditions.is_empty())
            .map(|(call, _)| number(call)),
    );
    let mut program = SeccompFilter::new(rules, refuse, SeccompAction::Allow, arch)
        .and_then(BpfProgram::try_from)
        .map_err(|e| format!("cannot compile the seccomp filter: {e}"))?;
    // The compiler needs five instructions for each call, and the kernel then takes milliseconds to install the filter.
    let ranges = plain
        .chunk_by(|call, next| call + 1 == *next)
        .flat_map(|calls| {
            [
                statement(
                    libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K,
                    2,
                    0,
                    calls[calls.len() - 1],
                ),
                statement(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, 0, 1, calls[0]),
                statement(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ALLOW),
            ]
        });
    let load_number = statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0);
    program.splice(
        ARCH_CHECK + 2..ARCH_CHECK + 2,
        [load_number].into_iter().chain(ranges),
    );
    Ok(program)
}

pub(super) fn statement(code: u32, jt: u8, jf: u8, k: u32) -> seccompiler::sock_filter {
    let code = u16::try_from(code).expect("BPF codes are small constants");
    seccompiler::sock_filter { code, jt, jf, k }
}

fn number(call: i64) -> u32 {
    u32::try_from(call).expect("a call's number is a small constant")
}

/// Position of the compiler's check of the architecture. The next instruction applies if it does not match.
const ARCH_CHECK: usize = 1;

/// Makes a program ignore calls of other architectures than `arch`. The compiler does not support 32-bit
/// architectures, and its programs kill a process that uses another architecture.
fn restrict_to_arch(arch: u32, mut program: BpfProgram) -> Result<BpfProgram, String> {
    match program.get_mut(ARCH_CHECK..ARCH_CHECK + 2) {
        Some([check, otherwise]) if otherwise.k == libc::SECCOMP_RET_KILL_PROCESS => {
            check.k = arch;
            otherwise.k = libc::SECCOMP_RET_ALLOW;
            Ok(program)
        }
        _ => Err("the seccomp filter does not begin with its architecture".to_owned()),
    }
}

/// Returns a program that reports some calls as missing (ENOSYS), so that programs fall back to others: calls newer
/// than the lists, and clone3, whose flags are behind a pointer that no filter can follow. Since 424, calls have the
/// same number on all architectures. If two filters return an error, the kernel uses that of the filter installed
/// last, so this ENOSYS overrides the lists' EPERM. Written by hand, because the compiler can only compare calls for
/// equality.
fn missing_calls(compat: Arch32, caps: Caps) -> BpfProgram {
    // With CAP_SYS_ADMIN, clone3 is allowed: no call has this number.
    let clone3 = if caps.contains(SYS_ADMIN) {
        u32::MAX
    } else {
        number(libc::SYS_clone3)
    };
    let allow = || statement(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ALLOW);
    // The call's number is the first word of seccomp_data.
    let mut program = vec![statement(
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        0,
        0,
        0,
    )];
    for (_, call) in compat.private_calls() {
        let is_call = statement(
            libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K,
            0,
            1,
            number(*call),
        );
        program.extend([is_call, allow()]);
    }
    program.extend([
        statement(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, 0, clone3),
        statement(
            libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K,
            0,
            1,
            number(syscalls::NEWEST),
        ),
        statement(
            libc::BPF_RET | libc::BPF_K,
            0,
            0,
            libc::SECCOMP_RET_ERRNO | libc::ENOSYS.unsigned_abs(),
        ),
        allow(),
    ]);
    program
}

/// Returns all calls that 64-bit programs may make with any arguments.
fn unconditional(caps: Caps) -> Vec<Call> {
    let mut calls = syscalls::ALWAYS.concat();
    for (cap, gated) in syscalls::WITH_CAPABILITY {
        if caps.contains(Caps(1 << cap)) {
            calls.extend(*gated);
        }
    }
    calls
}

fn rules(calls: &[Call], caps: Caps) -> Result<BTreeMap<i64, Vec<SeccompRule>>, String> {
    let any_of = |values: &[u64]| {
        values
            .iter()
            .map(|value| one_of(0, *value))
            .collect::<Result<_, _>>()
    };
    let mut rules = BTreeMap::new();
    for (name, number) in calls {
        let conditions = match *name {
            "socket" => any_of(&FAMILIES)?,
            "personality" => any_of(&PERSONALITIES)?,
            "clone" if !caps.contains(SYS_ADMIN) => {
                let namespaces = SeccompCmpOp::MaskedEq(NEW_NAMESPACES);
                vec![rule(0, SeccompCmpArgLen::Qword, namespaces, 0)?]
            }
            _ => Vec::new(),
        };
        rules.insert(*number, conditions);
    }
    Ok(rules)
}

fn one_of(argument: u8, value: u64) -> Result<SeccompRule, String> {
    rule(argument, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, value)
}

fn rule(
    argument: u8,
    size: SeccompCmpArgLen,
    compare: SeccompCmpOp,
    value: u64,
) -> Result<SeccompRule, String> {
    SeccompCondition::new(argument, size, compare, value)
        .and_then(|condition| SeccompRule::new(vec![condition]))
        .map_err(|e| format!("cannot create the seccomp filter: {e}"))
}

/// Returns the same filter in the format of an OCI `config.json`.
pub(crate) fn as_oci(caps: Caps) -> serde_json::Value {
    use serde_json::json;
    let mut calls = unconditional(caps);
    calls.extend(Arch32::OF_HOST.translate(&calls));
    let names: BTreeSet<&str> = calls.iter().map(|(name, _)| *name).collect();
    let allow_if = |name: &str, value: u64, op: &str, other: u64| {
        json!({ "names": [name], "action": "SCMP_ACT_ALLOW",
                "args": [{ "index": 0, "value": value, "valueTwo": other, "op": op }] })
    };
    let mut list = vec![json!({ "names": names, "action": "SCMP_ACT_ALLOW" })];
    list.extend(
        FAMILIES
            .iter()
            .map(|family| allow_if("socket", *family, "SCMP_CMP_EQ", 0)),
    );
    list.extend(
        PERSONALITIES
            .iter()
            .map(|p| allow_if("personality", *p, "SCMP_CMP_EQ", 0)),
    );
    if !caps.contains(SYS_ADMIN) {
        list.push(allow_if("clone", NEW_NAMESPACES, "SCMP_CMP_MASKED_EQ", 0));
        list.push(
            json!({ "names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS }),
        );
    }
    json!({ "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": libc::EPERM, "syscalls": list,
            "architectures": Arch32::OF_HOST.oci_names() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate(filter: &Filter, arch: u32, call: u32, argument: u32) -> u32 {
        super::super::profile::tests::evaluate(filter, arch, call, argument.into())
    }

    #[test]
    fn privileged_calls_are_rejected_without_their_capability() {
        let has = |caps: Caps, call: i64| {
            rules(&unconditional(caps), caps)
                .unwrap()
                .contains_key(&call)
        };
        for call in [
            libc::SYS_mount,
            libc::SYS_unshare,
            libc::SYS_setns,
            libc::SYS_bpf,
        ] {
            assert!(!has(Caps(0), call), "{call}");
            assert!(has(Caps::all(), call), "{call}");
        }
        for never in [
            libc::SYS_io_uring_setup,
            libc::SYS_userfaultfd,
            libc::SYS_keyctl,
            libc::SYS_add_key,
        ] {
            assert!(!has(Caps::all(), never), "{never}");
        }
        assert!(has(Caps(0), libc::SYS_execve));
    }

    #[test]
    fn exactly_the_listed_calls_are_allowed() {
        for caps in [Caps(0), Caps::all()] {
            let (filter, listed) = (compile(caps).unwrap(), unconditional(caps));
            let is_conditional = |call: &i64| {
                *call == libc::SYS_clone3 || CONDITIONAL.iter().any(|(_, other)| other == call)
            };
            for call in (0..1000).filter(|call| !is_conditional(call)) {
                let answer = evaluate(&filter, filter.0[0][ARCH_CHECK].k, number(call), 0);
                let is_listed = listed.iter().any(|(_, other)| *other == call);
                assert_eq!(answer == libc::SECCOMP_RET_ALLOW, is_listed, "{call}");
            }
        }
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn calls_of_32_bit_programs_are_checked_by_their_own_numbers() {
        const I386: u32 = 3 | 0x4000_0000;
        const X86_64: u32 = 62 | 0x8000_0000 | 0x4000_0000;
        let (allow, refuse, missing) = (0x7fff_0000, 0x0005_0000 | 1, 0x0005_0000 | 38);
        let filter = compile(Caps(0)).unwrap();
        let check = |arch: u32, call: u32, argument: u32, expect: u32| {
            assert_eq!(
                evaluate(&filter, arch, call, argument),
                expect,
                "{arch:#x} {call} {argument}"
            );
        };
        // exit, exit_group
        check(I386, 1, 0, allow);
        check(I386, 252, 0, allow);
        check(X86_64, 231, 0, allow);
        // mount is 21 in one list and 165 in the other, where these are access and getresuid32.
        check(I386, 21, 0, refuse);
        check(X86_64, 21, 0, allow);
        check(I386, 165, 0, allow);
        check(X86_64, 165, 0, refuse);
        // socket, with AF_INET, AF_ALG and AF_VSOCK; clone, with CLONE_NEWUSER
        for (arch, socket, clone) in [(I386, 359, 120), (X86_64, 41, 56)] {
            check(arch, socket, 2, allow);
            check(arch, socket, 17, allow);
            check(arch, socket, 38, refuse);
            check(arch, socket, 40, refuse);
            check(arch, clone, 17, allow);
            check(arch, clone, 0x1000_0000, refuse);
            check(arch, 435, 0, missing);
            check(arch, 9999, 0, missing);
        }
    }

    #[test]
    fn calls_of_32_bit_arm_programs_are_checked_by_their_own_numbers() {
        let (allow, refuse, missing) = (0x7fff_0000, 0x0005_0000 | 1, 0x0005_0000 | 38);
        let filter = compile_with(Arch32::Arm, Caps(0)).unwrap();
        for (name, call, argument, expect) in [
            ("exit_group", 248, 0, allow),
            ("mmap2", 192, 0, allow),
            ("recv", 291, 0, allow),
            ("set_tls", 0xf_0005, 0, allow),
            ("mount", 21, 0, refuse),
            ("keyctl", 311, 0, refuse),
            ("socket(AF_INET)", 281, 2, allow),
            ("socket(AF_VSOCK)", 281, 40, refuse),
            ("clone(CLONE_NEWUSER)", 120, 0x1000_0000, refuse),
            ("clone3", 435, 0, missing),
        ] {
            let answer = evaluate(&filter, 40 | 0x4000_0000, call, argument);
            assert_eq!(answer, expect, "{name}");
        }
    }

    #[test]
    fn filters_stay_within_the_kernels_size_limit() {
        for caps in [Caps(0), Caps::all()] {
            let programs = compile(caps).unwrap().0;
            assert!(programs.iter().all(|program| program.len() < 4096));
        }
        let text = as_oci(Caps(0)).to_string();
        assert!(text.contains("\"clone3\"") && text.contains("SCMP_CMP_MASKED_EQ"));
    }
}
