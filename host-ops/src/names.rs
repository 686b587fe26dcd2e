//! Looks up users and hosts in ways that work in a static program. It cannot load the plug-ins of the host's C library.
#![allow(unsafe_code)] // One call of the C library.

/// Makes getaddrinfo(3) use only `/etc/hosts` and DNS, whose code is in the program. Call it before starting a thread.
pub fn use_own_resolver() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    {
        unsafe extern "C" {
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        // SAFETY: both arguments are constant C strings.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}

/// Returns the home directory of a user in `/etc/passwd`.
#[must_use]
pub fn home_of(uid: u32) -> Option<String> {
    field_of(uid, 5)
}

/// Returns a field of a user's line in `/etc/passwd`, counted from 0.
pub fn field_of(uid: u32, field: usize) -> Option<String> {
    let (users, uid) = (
        std::fs::read_to_string("/etc/passwd").ok()?,
        uid.to_string(),
    );
    let user = users
        .lines()
        .find(|line| line.split(':').nth(2) == Some(&uid))?;
    user.split(':').nth(field).map(str::to_owned)
}
