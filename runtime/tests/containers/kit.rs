//! A test program that serves as shim, as init, and as the program in containers, where each command probes one
//! thing. It replaces `orc`, so that this crate can be tested alone.
#![allow(clippy::print_stdout, clippy::exit, unsafe_code)] // A test program prints, exits and probes.

use std::ffi::{CString, OsString};
use std::fs;
use std::io::{self, Read, Write};
use std::process::exit;

fn main() {
    let mut args = std::env::args_os().skip(1);
    let command = args
        .next()
        .and_then(|arg| arg.into_string().ok())
        .unwrap_or_default();
    let args: Vec<OsString> = args.collect();
    match command.as_str() {
        "shim" => exit(runtime::shim_main(args)),
        "init" => exit(runtime::init_main(args)),
        _ => {}
    }
    let args: Vec<String> = args
        .into_iter()
        .filter_map(|arg| arg.into_string().ok())
        .collect();
    let first = args.first().map_or("", String::as_str);
    match command.as_str() {
        "exit" => exit(first.parse().unwrap_or(99)),
        "echo" => println!("{}", args.join(" ")),
        "fail" => {
            let _ = writeln!(io::stderr(), "{}", args.join(" "));
            exit(1)
        }
        "lines" => (1..=first.parse().unwrap_or(0_u64)).for_each(|n| println!("line {n}")),
        "cat" => args.iter().for_each(|path| print_file(path)),
        "env" => std::env::vars().for_each(|(name, value)| println!("{name}={value}")),
        "cwd" => println!("{}", std::env::current_dir().unwrap_or_default().display()),
        "stat" => stat(first),
        "ls" => list(first),
        "namespaces" => list_links("/proc/self/ns"),
        "write" => report("write", fs::write(first, args[1..].join(" "))),
        "open-write" => report(
            "open",
            fs::File::options().write(true).open(first).map(drop),
        ),
        "open-read" => report("open", fs::File::open(first).map(drop)),
        "mkdir" => report("mkdir", fs::create_dir(first)),
        "stdout" => report("stdout", fs::write("/dev/stdout", "written\n")),
        "memory" => memory(first.parse().unwrap_or(0)),
        "fork" => fork(first.parse().unwrap_or(0)),
        "stdin" => copy_stdin(),
        "tty" => tty(),
        "background" => background(),
        "try" => attempt(first),
        "sleep" => sleep(),
        "stubborn" => stubborn(),
        "polite" => polite(),
        "parent" => parent(),
        "raise" => raise(first.parse().unwrap_or(0)),
        "exec" => run(&args),
        other => {
            println!("unknown command `{other}`");
            exit(64)
        }
    }
}

fn report(what: &str, result: io::Result<()>) {
    match result {
        Ok(()) => println!("{what}: ok"),
        Err(error) => println!("{what}: {error}"),
    }
}

fn print_file(path: &str) {
    match fs::read(path) {
        Ok(bytes) => io::stdout().write_all(&bytes).unwrap_or(()),
        Err(error) => println!("{path}: {error}"),
    }
}

fn stat(path: &str) {
    use std::os::unix::fs::MetadataExt;
    match fs::metadata(path) {
        Ok(m) => println!(
            "{:o} {}:{} {}",
            m.mode() & 0o7777,
            m.uid(),
            m.gid(),
            m.len()
        ),
        Err(error) => println!("{path}: {error}"),
    }
}

fn list(path: &str) {
    let mut names: Vec<_> = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|e| e.file_name())
        .collect();
    names.sort();
    names.iter().for_each(|name| println!("{}", name.display()));
}

fn list_links(path: &str) {
    let mut links: Vec<String> = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| {
            !entry
                .file_name()
                .to_string_lossy()
                .ends_with("_for_children")
        })
        .filter_map(|entry| Some(fs::read_link(entry.path()).ok()?.display().to_string()))
        .collect();
    links.sort();
    println!("{}", links.join(" "));
}

/// Allocates memory, and prints the amount in MiB.
fn memory(mib: usize) {
    let mut all = vec![0_u8; mib << 20];
    all.iter_mut().step_by(4096).for_each(|byte| *byte = 1);
    println!("{} MiB", std::hint::black_box(all).len() >> 20);
}

/// Starts processes until there are `wanted` ones, or until the kernel refuses.
fn fork(wanted: usize) {
    let mut children = Vec::new();
    while children.len() < wanted {
        match std::process::Command::new("/proc/self/exe")
            .arg("sleep")
            .spawn()
        {
            Ok(child) => children.push(child),
            Err(error) => {
                println!("refused: {error}");
                break;
            }
        }
    }
    println!("{} children", children.len());
    for child in &mut children {
        let _ = child.kill();
        let _ = child.wait();
    }
}

fn copy_stdin() {
    let mut text = Vec::new();
    let _ = io::stdin().read_to_end(&mut text);
    println!("{} bytes: {}", text.len(), String::from_utf8_lossy(&text));
}

fn tty() {
    let stdin = io::stdin();
    let name = rustix::termios::ttyname(&stdin, Vec::new());
    let name = name.map_or_else(
        |e| e.to_string(),
        |name| name.to_string_lossy().into_owned(),
    );
    let mut line = String::new();
    loop {
        let size = rustix::termios::tcgetwinsize(&stdin).map(|size| (size.ws_row, size.ws_col));
        println!("{name} {size:?}");
        line.clear();
        match stdin.read_line(&mut line) {
            Ok(count) if count > 0 && line.trim() != "quit" => println!("got {}", line.trim()),
            _ => exit(5),
        }
    }
}

/// Leaves a child in another session that would run forever, and exits.
fn background() {
    use std::os::unix::process::CommandExt;
    let mut command = std::process::Command::new("/proc/self/exe");
    // SAFETY: only makes system calls between fork and exec.
    unsafe {
        command.arg("stubborn").pre_exec(|| {
            rustix::process::setsid()?;
            Ok(())
        })
    };
    let null = std::process::Stdio::null;
    match command.stdin(null()).stdout(null()).stderr(null()).spawn() {
        Ok(child) => println!("left {}", child.id()),
        Err(error) => println!("not left: {error}"),
    }
}

/// Makes a system call that may be forbidden, and prints its result.
fn attempt(what: &str) {
    // SAFETY: all arguments are numbers, or pointers that are valid or null.
    let result = unsafe {
        match what {
            "unshare" => libc::unshare(libc::CLONE_NEWUSER).into(),
            "clone3" => libc::syscall(libc::SYS_clone3, 0, 0),
            "clone-newuser" => libc::syscall(
                libc::SYS_clone,
                libc::CLONE_NEWUSER | libc::SIGCHLD,
                0,
                0,
                0,
                0,
            ),
            "newest" => libc::syscall(9999),
            "io_uring" => libc::syscall(libc::SYS_io_uring_setup, 1, 0),
            "userfaultfd" => libc::syscall(libc::SYS_userfaultfd, 0),
            "keyctl" => libc::syscall(libc::SYS_keyctl, 0, 0, 0, 0, 0),
            "bpf" => libc::syscall(libc::SYS_bpf, 0, 0, 0),
            "mount" => libc::mount(
                c"tmpfs".as_ptr(),
                c"/tmp".as_ptr(),
                c"tmpfs".as_ptr(),
                0,
                std::ptr::null(),
            )
            .into(),
            "socket-vsock" => libc::socket(libc::AF_VSOCK, libc::SOCK_STREAM, 0).into(),
            "socket-alg" => libc::socket(libc::AF_ALG, libc::SOCK_SEQPACKET, 0).into(),
            "socket-packet" => libc::socket(libc::AF_PACKET, libc::SOCK_RAW, 0).into(),
            "socket-unix" => libc::socket(libc::AF_UNIX, libc::SOCK_STREAM, 0).into(),
            "socket-inet" => libc::socket(libc::AF_INET, libc::SOCK_STREAM, 0).into(),
            "socket-inet6" => libc::socket(libc::AF_INET6, libc::SOCK_STREAM, 0).into(),
            "ping" => libc::socket(libc::AF_INET, libc::SOCK_DGRAM, libc::IPPROTO_ICMP).into(),
            "mknod" => {
                let path = CString::new("/tmp/node").unwrap_or_default();
                libc::mknod(path.as_ptr(), libc::S_IFCHR | 0o666, libc::makedev(10, 229)).into()
            }
            "chown" => libc::chown(c"/tmp".as_ptr(), 1, 1).into(),
            "setuid" => libc::setuid(12).into(),
            _ => exit(64),
        }
    };
    match result {
        -1 => println!("{what}: {}", io::Error::last_os_error()),
        _ => println!("{what}: ok"),
    }
}

/// Exits with code 3 on SIGTERM, also as process 1.
fn polite() {
    let mut set = nix::sys::signal::SigSet::empty();
    set.add(nix::sys::signal::Signal::SIGTERM);
    set.add(nix::sys::signal::Signal::SIGUSR1);
    let _ = set.thread_block();
    println!("ready");
    loop {
        match set.wait() {
            Ok(nix::sys::signal::Signal::SIGTERM) => exit(3),
            Ok(signal) => println!("{signal}"),
            Err(_) => exit(98),
        }
    }
}

/// Starts a child, and kills it on SIGTERM. Exits with the number of the signal that has ended the child.
fn parent() {
    use std::os::unix::process::ExitStatusExt;
    let mut command = std::process::Command::new("/proc/self/exe");
    let Ok(mut child) = command.arg("sleep").spawn() else {
        exit(96)
    };
    let mut set = nix::sys::signal::SigSet::empty();
    set.add(nix::sys::signal::Signal::SIGTERM);
    let _ = set.thread_block();
    println!("parent is ready");
    let _ = set.wait();
    let _ = child.kill();
    let signal = child.wait().ok().and_then(|status| status.signal());
    exit(signal.unwrap_or(97))
}

/// Sends a signal to this process.
fn raise(signal: i32) {
    // SAFETY: the argument is a number.
    unsafe { libc::raise(signal) };
}

/// Sleeps until a signal with the kernel's default action ends the process.
fn sleep() {
    println!("sleeping");
    loop {
        nix::unistd::pause();
    }
}

/// Blocks all signals, so that only SIGKILL ends the process.
fn stubborn() {
    let _ = nix::sys::signal::SigSet::all().thread_block();
    println!("stubborn");
    loop {
        nix::unistd::pause();
    }
}

/// Runs a command as a child, and exits with its code.
fn run(args: &[String]) {
    let status = std::process::Command::new("/proc/self/exe")
        .args(args)
        .status();
    exit(status.ok().and_then(|status| status.code()).unwrap_or(97))
}
