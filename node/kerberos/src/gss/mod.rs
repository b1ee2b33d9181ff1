//! Wraps the objects of the GSS-API library in Rust types that free them when dropped.
//!
//! GSS-API (RFC 2744) is the C interface to Kerberos. Each call returns a *major* status, which the
//! RFC defines, and writes a *minor* status, which is Kerberos's own error code. In the wrappers of
//! objects, field 0 is the loaded library, and field 1 is the handle.
//!
//! All `unsafe` blocks rely on one invariant: the handle in a [`Name`], [`Keys`] or [`Context`] is
//! null or a live object of that kind, which nothing else owns. The library accepts null for each
//! of them, and does not write to its inputs.
mod abi;
mod keytab;

use std::ffi::{CStr, c_int};
use std::ptr::null_mut;

use abi::{Buffer, Functions, Handle, Oid};

/// `GSS_C_GSS_CODE` and `GSS_C_MECH_CODE`.
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;

/// `GSS_C_MUTUAL_FLAG` and `GSS_C_INTEG_FLAG`.
const MUTUAL_WITH_INTEGRITY: u32 = 2 | 32;

/// `GSS_S_CONTINUE_NEEDED`.
const CONTINUE_NEEDED: u32 = 1;

/// The base of the library's Kerberos error table: its code for error 0.
const KERBEROS_ERRORS: i32 = -1_765_328_384;

/// A failed library call.
#[derive(Debug)]
pub(crate) struct Error {
    /// The library's own code, or an `errno`.
    pub(crate) minor: i32,
    pub(crate) text: String,
}

impl Error {
    /// The Kerberos protocol's number for this error. Other errors give numbers outside its table.
    pub(crate) const fn kerberos_code(&self) -> i32 {
        self.minor.wrapping_sub(KERBEROS_ERRORS)
    }
}

/// The loaded library.
pub(crate) struct Gss(Functions);

/// A principal.
pub(crate) struct Name<'a>(&'a Gss, Handle);

/// The keys of a name in the keytab.
pub(crate) struct Keys<'a>(&'a Gss, Handle);

/// The keys and counters of one login.
pub(crate) struct Context<'a>(&'a Gss, Handle);

/// The result of a valid ticket.
pub(crate) struct Established<'a> {
    pub(crate) context: Context<'a>,
    pub(crate) client: Name<'a>,
    /// The token for the client, which may be empty.
    pub(crate) reply: Vec<u8>,
}

impl Gss {
    pub(crate) fn load() -> Result<Self, String> {
        Functions::load().map(Self).map_err(|error| {
            format!(
                "MIT's Kerberos library is missing ({error}): install libgssapi-krb5-2 on Debian and Ubuntu, \
                 or krb5-libs on Red Hat"
            )
        })
    }

    /// The default realm. Fails if `krb5.conf` cannot be parsed.
    pub(crate) fn default_realm(&self) -> Result<Option<String>, String> {
        let mut context = null_mut();
        let mut realm = null_mut();

        // SAFETY: Context and realm are used only after the calls that set them have succeeded,
        // and are freed once.
        unsafe {
            self.check((self.0.krb5_init_context)(&mut context)).map_err(|error| error.text)?;
            let text = ((self.0.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
                let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.0.krb5_free_default_realm)(context, realm);
                text
            });
            (self.0.krb5_free_context)(context);
            Ok(text)
        }
    }

    /// Parses a principal.
    pub(crate) fn principal(&self, text: &str) -> Result<Name<'_>, Error> {
        let raw = self.name(text)?;
        let mut name = Name(self, null_mut());
        // SAFETY: See the invariant.
        self.call(|minor| unsafe {
            (self.0.gss_canonicalize_name)(minor, raw.1, &Oid::KERBEROS, &mut name.1)
        })?;
        Ok(name)
    }

    fn name(&self, text: &str) -> Result<Name<'_>, Error> {
        let text = Buffer::of(text.as_bytes());
        let mut name = Name(self, null_mut());
        // SAFETY: See the invariant. The library copies text and type.
        self.call(|minor| unsafe {
            (self.0.gss_import_name)(minor, &text, &Oid::PRINCIPAL_NAME, &mut name.1)
        })?;
        Ok(name)
    }

    /// Starts a login to a service with the user's ticket. Returns the context and the first token.
    pub(crate) fn initiate(&self, service: &Name<'_>) -> Result<(Context<'_>, Vec<u8>), Error> {
        let mut context = Context(self, null_mut());
        let token = context.continue_login(service, &[])?;
        Ok((context, token))
    }

    /// Restores the result of [`Context::export`].
    pub(crate) fn import(&self, exported: &[u8]) -> Result<Context<'_>, Error> {
        let mut context = Context(self, null_mut());
        // SAFETY: See the invariant.
        self.call(|minor| unsafe {
            (self.0.gss_import_sec_context)(minor, &Buffer::of(exported), &mut context.1)
        })?;
        Ok(context)
    }

    /// Calls a library function. Only status 0 counts as success. The other statuses include
    /// "continue", which plain Kerberos never needs, and the warnings about replayed tokens.
    fn call(&self, function: impl FnOnce(&mut u32) -> u32) -> Result<(), Error> {
        let mut minor = 0;
        let major = function(&mut minor);
        if major == 0 {
            return Ok(());
        }

        // The library assigns codes from 100,000 on to minor statuses that carry no information.
        let has_minor = minor != 0 && !(100_000..200_000).contains(&minor);
        let (code, kind) = if has_minor { (minor, MINOR_CODE) } else { (major, MAJOR_CODE) };
        let mut text = Buffer::null();
        // SAFETY: The function takes any code, and leaves the buffer empty if it fails.
        unsafe { (self.0.gss_display_status)(&mut 0, code, kind, None, &mut 0, &mut text) };
        Err(Error {
            minor: minor.cast_signed(),
            text: String::from_utf8_lossy(&self.take(text)).into_owned(),
        })
    }

    /// Calls a function that fills a buffer. The buffer is freed even if the call fails, because
    /// the function may fill it anyway.
    fn call_for_bytes(&self, function: impl FnOnce(&mut u32, &mut Buffer) -> u32) -> Result<Vec<u8>, Error> {
        let mut output = Buffer::null();
        let result = self.call(|minor| function(minor, &mut output));
        let bytes = self.take(output);
        result.map(|()| bytes)
    }

    /// Copies and frees a buffer that the library has filled.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: The library has allocated `length` bytes there.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.0.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }
}

impl Name<'_> {
    /// The name as text. Invalid UTF-8 is an error, because a lossy conversion could map two names
    /// to the same text.
    pub(crate) fn text(&self) -> Result<String, Error> {
        let Self(gss, name) = *self;
        // SAFETY: See the invariant.
        let bytes = gss.call_for_bytes(|minor, text| unsafe {
            (gss.0.gss_display_name)(minor, name, text, null_mut())
        })?;
        String::from_utf8(bytes)
            .map_err(|_| Error { minor: 0, text: "the principal is not UTF-8".to_owned() })
    }
}

impl<'a> Keys<'a> {
    /// Checks the client's first token, and records it in the replay cache.
    pub(crate) fn accept(&self, token: &[u8]) -> Result<Established<'a>, Error> {
        let Self(gss, keys) = self;
        let token = Buffer::of(token);
        let null = null_mut();
        let mut context = Context(gss, null_mut());
        let mut client = Name(gss, null_mut());
        let accept = gss.0.gss_accept_sec_context;

        // SAFETY: See the invariant.
        let reply = gss.call_for_bytes(|minor, reply| unsafe {
            accept(minor, &mut context.1, *keys, &token, null, &mut client.1, null, reply, null, null, null)
        })?;
        Ok(Established { context, client, reply })
    }
}

impl Context<'_> {
    /// Checks the service's token, and returns the client's next token.
    pub(crate) fn continue_login(&mut self, service: &Name<'_>, token: &[u8]) -> Result<Vec<u8>, Error> {
        let gss = self.0;
        let token = Buffer::of(token);
        let null = null_mut();
        let initiate = gss.0.gss_init_sec_context;
        let flags = MUTUAL_WITH_INTEGRITY;

        // SAFETY: See the invariant.
        gss.call_for_bytes(|minor, next| unsafe {
            initiate(
                minor,
                null,
                &mut self.1,
                service.1,
                &Oid::KERBEROS,
                flags,
                0,
                null,
                &token,
                null,
                next,
                null,
                null,
            ) & !CONTINUE_NEEDED
        })
    }

    /// Signs a message, without encryption.
    pub(crate) fn wrap(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let Self(gss, context) = self;
        let message = Buffer::of(message);
        // SAFETY: See the invariant.
        gss.call_for_bytes(|minor, token| unsafe {
            (gss.0.gss_wrap)(minor, *context, 0, 0, &message, null_mut(), token)
        })
    }

    /// Verifies a token from the other side, and returns its message.
    pub(crate) fn unwrap(&self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let Self(gss, context) = self;
        let token = Buffer::of(token);
        let null = null_mut();
        // SAFETY: See the invariant.
        gss.call_for_bytes(|minor, message| unsafe {
            (gss.0.gss_unwrap)(minor, *context, &token, message, null, null)
        })
    }

    /// Serializes the context, so that this or another process can import it.
    pub(crate) fn export(mut self) -> Result<Vec<u8>, Error> {
        let gss = self.0;
        // SAFETY: See the invariant. The library frees the context, and sets the handle to null.
        gss.call_for_bytes(|minor, bytes| unsafe {
            (gss.0.gss_export_sec_context)(minor, &mut self.1, bytes)
        })
    }
}

impl Drop for Name<'_> {
    fn drop(&mut self) {
        // SAFETY: See the invariant.
        unsafe { (self.0.0.gss_release_name)(&mut 0, &mut self.1) };
    }
}

impl Drop for Keys<'_> {
    fn drop(&mut self) {
        // SAFETY: See the invariant.
        unsafe { (self.0.0.gss_release_cred)(&mut 0, &mut self.1) };
    }
}

impl Drop for Context<'_> {
    fn drop(&mut self) {
        // SAFETY: See the invariant.
        unsafe { (self.0.0.gss_delete_sec_context)(&mut 0, &mut self.1, null_mut()) };
    }
}
