//! Tools that use up resources or try forbidden operations. The image `orc/demo` has them only in debug builds, and with
//! the feature `testing` of the crate `demo`.

mod spy;

use std::fs::File;
use std::io::{self, Write};
use std::process::{Command, Stdio};

use rustix::time::{ClockId, clock_gettime};

use crate::process::{print, sleep};
use crate::{Outcome, Tool, number, required, tool};

/// The maximum number of processes, files or MiB that a tool uses.
const MAX_COUNT: usize = 100_000;

pub(super) const TOOLS: &[Tool] = &[
    tool("alloc", "MIB", "allocate memory", alloc),
    tool(
        "fork",
        "N",
        "start N processes and print how many started",
        fork,
    ),
    tool(
        "zombies",
        "N",
        "start N processes and leave them as zombies",
        zombies,
    ),
    tool(
        "open",
        "N",
        "open a file N times and print how often it worked",
        open,
    ),
    tool(
        "burn",
        "SECONDS",
        "use the CPU and print the received CPU time",
        burn,
    ),
    tool(
        "try",
        "WHAT",
        "try an operation that needs a capability",
        try_operation,
    ),
    tool(
        "journal",
        "FILE",
        "keep appending the next number to a file",
        journal,
    ),
    tool(
        "spy",
        "",
        "report processes with more privileges, forever",
        spy::spy,
    ),
];

/// Relies on being the only writer: it reads the file once, so two writers would repeat numbers.
fn journal(args: &[String]) -> Outcome {
    let path = required(args, 0, "FILE")?;
    let append = || -> io::Result<()> {
        let mut file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)?;
        for number in io::read_to_string(&file)?.lines().count()..MAX_COUNT {
            file.write_all(format!("{number}\n").as_bytes())?;
            // The pause keeps the file small, and leaves the processors to other scenarios.
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        Ok(())
    };
    append()
        .map(|()| 0)
        .map_err(|error| format!("cannot append to {path}: {error}"))
}

/// Allocates memory and writes to every page.
fn alloc(args: &[String]) -> Outcome {
    let mib: usize = number(args, 0, 1)?;
    let mut blocks = Vec::new();
    for _ in 0..mib.min(MAX_COUNT) {
        let mut block = vec![0_u8; 1024 * 1024];
        for page in block.chunks_mut(4096) {
            page[0] = 1;
        }
        blocks.push(std::hint::black_box(block));
    }
    print(&format!("used {} MiB", blocks.len()));
    Ok(0)
}

/// Starts processes until the number is reached or the kernel refuses.
fn fork(args: &[String]) -> Outcome {
    let wanted: usize = number(args, 0, 1)?;
    let mut children = Vec::new();
    let mut refusal = String::new();
    for _ in 0..wanted.min(MAX_COUNT) {
        let child = Command::new("/proc/self/exe")
            .args(["demo", "sleep"])
            .stdin(Stdio::null())
            .spawn();
        match child {
            Ok(child) => children.push(child),
            Err(error) => {
                refusal = format!(": {error}");
                break;
            }
        }
    }
    print(&format!("started {} of {wanted}{refusal}", children.len()));
    for child in &mut children {
        let _ = child.kill();
    }
    for child in &mut children {
        let _ = child.wait();
    }
    Ok(0)
}

/// Starts processes and never reaps them. Exits at SIGTERM.
fn zombies(args: &[String]) -> Outcome {
    let wanted: usize = number(args, 0, 1)?;
    let start = |_: &usize| {
        Command::new("/proc/self/exe")
            .args(["demo", "echo"])
            .stdout(Stdio::null())
            .spawn()
            .is_ok()
    };
    let started = (0..wanted.min(MAX_COUNT)).take_while(start).count();
    print(&format!("started {started} of {wanted}"));
    sleep(&[])
}

/// Opens a file many times. Exits at SIGTERM.
fn open(args: &[String]) -> Outcome {
    let wanted: usize = number(args, 0, 1)?;
    let files: Vec<File> = (0..wanted.min(MAX_COUNT))
        .map_while(|_| File::open("/proc/self/exe").ok())
        .collect();
    print(&format!("opened {} of {wanted}", files.len()));
    sleep(&[])
}

/// Uses the CPU for a while, and prints the CPU time that it received.
fn burn(args: &[String]) -> Outcome {
    let seconds: f64 = number(args, 0, 1.0)?;
    let now = |clock| {
        let time = clock_gettime(clock);
        // Both values fit into the 52 bits that a float stores exactly.
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    };
    let start = now(ClockId::Monotonic);
    let mut sum = 0_u64;
    while now(ClockId::Monotonic) - start < seconds {
        for number in 0..10_000_u64 {
            sum = std::hint::black_box(sum.wrapping_add(number));
        }
    }
    print(&format!(
        "cpu {:.2} of {seconds:.2}",
        now(ClockId::ProcessCPUTime)
    ));
    Ok(0)
}

/// Tries an operation that the confinement may forbid. Prints `allowed` or the error of the kernel.
fn try_operation(args: &[String]) -> Outcome {
    use rustix::fs::{CWD, FileType, Mode};
    use rustix::mount::{MountFlags, mount};
    let what = required(args, 0, "what to try")?;
    let result = match what {
        "mount" => mount("none", "/proc", "tmpfs", MountFlags::empty(), None),
        "mknod" => {
            let device = rustix::fs::makedev(8, 0);
            rustix::fs::mknodat(
                CWD,
                "/tmp-device",
                FileType::BlockDevice,
                Mode::RUSR,
                device,
            )
        }
        "tun" => create_and_open(10, 200),
        "null" => create_and_open(1, 3),
        "audit" => login_record(),
        "chroot" => rustix::process::chroot("/proc"),
        "sethostname" => rustix::system::sethostname(b"taken"),
        "settime" => {
            let now = clock_gettime(ClockId::Realtime);
            rustix::time::clock_settime(ClockId::Realtime, now)
        }
        "setuid" => rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65_534)),
        _ => {
            return Err(format!(
                "`{what}` is not one of mount, mknod, tun, null, audit, chroot, sethostname, settime, setuid"
            ));
        }
    };
    match result {
        Ok(()) => print("allowed"),
        Err(error) => print(&format!("refused: {}", io::Error::from(error))),
    }
    Ok(0)
}

/// Creates the node of a character device, and opens it.
fn create_and_open(major: u32, minor: u32) -> rustix::io::Result<()> {
    use rustix::fs::{CWD, FileType, Mode};
    let path = format!("/dev/own-{major}-{minor}");
    let device = rustix::fs::makedev(major, minor);
    rustix::fs::mknodat(CWD, &path, FileType::CharacterDevice, Mode::RWXU, device)?;
    rustix::fs::open(&path, rustix::fs::OFlags::RDWR, Mode::empty()).map(drop)
}

/// Sends a login record to the kernel's audit system, as `sshd` does for each session. A kernel
/// without audit support is not an error.
fn login_record() -> rustix::io::Result<()> {
    use rustix::io::Errno;
    use rustix::net::netlink::{AUDIT, SocketAddrNetlink};
    use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, recv, sendto, socket};
    /// `AUDIT_USER_LOGIN` of linux/audit.h.
    const USER_LOGIN: u16 = 1112;
    /// `NLM_F_REQUEST | NLM_F_ACK`.
    const FLAGS: u16 = 5;

    let text = b"op=login res=success";
    // struct nlmsghdr: length, type, flags, sequence number, port.
    let mut record = u32::try_from(16 + text.len())
        .unwrap_or_default()
        .to_ne_bytes()
        .to_vec();
    record.extend(
        [USER_LOGIN, FLAGS]
            .iter()
            .flat_map(|field| field.to_ne_bytes()),
    );
    record.extend([1_u32, 0].iter().flat_map(|field| field.to_ne_bytes()));
    record.extend(text);
    let sent = socket(AddressFamily::NETLINK, SocketType::RAW, Some(AUDIT)).and_then(|socket| {
        sendto(
            &socket,
            &record,
            SendFlags::empty(),
            &SocketAddrNetlink::new(0, 0),
        )?;
        Ok(socket)
    });
    let socket = match sent {
        Err(Errno::PROTONOSUPPORT | Errno::CONNREFUSED) => return Ok(()),
        sent => sent?,
    };
    let mut answer = [0_u8; 512];
    recv(&socket, &mut answer[..], RecvFlags::empty())?;
    // The error follows the header, as a negative number.
    match i32::from_ne_bytes([answer[16], answer[17], answer[18], answer[19]]) {
        0 => Ok(()),
        error => Err(Errno::from_raw_os_error(-error)),
    }
}
