//! Declares the GSS-API functions (RFC 2744) for a login, and loads them from MIT's library.
use std::ffi::{c_char, c_int, c_void};
use std::marker::PhantomData;

use libloading::Library;

/// MIT's library. Heimdal's has a different name.
const LIBRARY: &str = "libgssapi_krb5.so.2";

/// An opaque object of the library, or null.
pub(super) type Handle = *mut c_void;
/// An optional argument or result that the caller does not need. Always null.
type Unwanted = *mut c_void;
/// The mechanism's own error code.
type Minor = *mut u32;

/// `gss_buffer_desc`.
#[repr(C)]
pub(super) struct Buffer<'a> {
    pub(super) length: usize,
    pub(super) value: *const u8,
    bytes: PhantomData<&'a [u8]>,
}

impl<'a> Buffer<'a> {
    pub(super) const fn of(bytes: &'a [u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr(), bytes: PhantomData }
    }

    /// A buffer for the library to fill.
    pub(super) const fn null() -> Self {
        Self { length: 0, value: std::ptr::null(), bytes: PhantomData }
    }
}

/// `gss_OID_desc`.
#[repr(C)]
pub(super) struct Oid(u32, *const u8);

impl Oid {
    /// 1.2.840.113554.1.2.2
    pub(super) const KERBEROS: Self = Self::of(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
    /// 1.2.840.113554.1.2.2.1
    pub(super) const PRINCIPAL_NAME: Self = Self::of(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");

    const fn of(encoded: &'static [u8]) -> Self {
        Self(encoded.len() as u32, encoded.as_ptr())
    }
}

/// `krb5_keytab_entry`, with its `krb5_keyblock`.
#[repr(C)]
#[derive(Default)]
pub(super) struct KeytabEntry {
    magic: i32,
    pub(super) principal: Handle,
    timestamp: i32,
    version: u32,
    key_magic: i32,
    key_type: i32,
    key_length: u32,
    key: Handle,
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        /// The functions of the loaded library.
        pub(super) struct Functions {
            $(pub(super) $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: Library,
        }

        impl Functions {
            pub(super) fn load() -> Result<Self, libloading::Error> {
                // SAFETY: The library's initializers have no preconditions. The signatures are
                // those of `gssapi.h` and `krb5.h`, and the library lives as long as the pointers.
                unsafe {
                    let library = Library::new(LIBRARY)?;
                    Ok(Self { $($name: *library.get(stringify!($name).as_bytes())?,)* _library: library })
                }
            }
        }
    };
}

functions! {
    gss_import_name(Minor, &Buffer, &Oid, &mut Handle) -> u32;
    gss_canonicalize_name(Minor, Handle, &Oid, &mut Handle) -> u32;
    gss_display_name(Minor, Handle, &mut Buffer, Unwanted) -> u32;
    gss_release_name(Minor, &mut Handle) -> u32;
    gss_krb5_import_cred(Minor, Unwanted, Unwanted, Handle, &mut Handle) -> u32;
    gss_release_cred(Minor, &mut Handle) -> u32;
    gss_accept_sec_context(
        Minor, &mut Handle, Handle, &Buffer, Unwanted, &mut Handle, Unwanted, &mut Buffer, Unwanted, Unwanted, Unwanted
    ) -> u32;
    gss_init_sec_context(
        Minor, Unwanted, &mut Handle, Handle, &Oid, u32, u32, Unwanted, &Buffer, Unwanted, &mut Buffer, Unwanted, Unwanted
    ) -> u32;
    gss_wrap(Minor, Handle, c_int, u32, &Buffer, Unwanted, &mut Buffer) -> u32;
    gss_unwrap(Minor, Handle, &Buffer, &mut Buffer, Unwanted, Unwanted) -> u32;
    gss_export_sec_context(Minor, &mut Handle, &mut Buffer) -> u32;
    gss_import_sec_context(Minor, &Buffer, &mut Handle) -> u32;
    gss_delete_sec_context(Minor, &mut Handle, Unwanted) -> u32;
    gss_display_status(Minor, u32, c_int, Option<&Oid>, &mut u32, &mut Buffer) -> u32;
    gss_release_buffer(Minor, &mut Buffer) -> u32;
    krb5_init_context(&mut Handle) -> i32;
    krb5_get_default_realm(Handle, &mut *mut c_char) -> i32;
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_free_context(Handle);
    krb5_parse_name(Handle, *const c_char, &mut Handle) -> i32;
    krb5_principal_compare(Handle, Handle, Handle) -> u32;
    krb5_free_principal(Handle, Handle);
    krb5_kt_default(Handle, &mut Handle) -> i32;
    krb5_kt_resolve(Handle, *const c_char, &mut Handle) -> i32;
    krb5_kt_start_seq_get(Handle, Handle, &mut Handle) -> i32;
    krb5_kt_next_entry(Handle, Handle, &mut KeytabEntry, &mut Handle) -> i32;
    krb5_kt_end_seq_get(Handle, Handle, &mut Handle) -> i32;
    krb5_kt_add_entry(Handle, Handle, &mut KeytabEntry) -> i32;
    krb5_free_keytab_entry_contents(Handle, &mut KeytabEntry) -> i32;
    krb5_kt_close(Handle, Handle) -> i32;
    error_message(std::ffi::c_long) -> *const c_char;
}
