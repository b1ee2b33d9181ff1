//! Selects the keys of one principal from the keytab.
//!
//! The name and the key version in a ticket are not integrity-protected, and keytabs for Active
//! Directory often have the right key under different labels. So every key of the principal is
//! tried, as in Java. The library can do that only for a whole keytab, so it is given an in-memory
//! copy with just these keys.

use std::ffi::{CStr, CString};
use std::ptr::null_mut;

use super::abi::{Handle, KeytabEntry};
use super::{Error, Gss, Keys};

/// The name of the in-memory copy. The library clears it when its last user closes it.
const COPY: &CStr = c"MEMORY:own";

/// The library objects needed to make one copy. Each is null or live, and belongs to `context`.
struct Selection<'a> {
    gss: &'a Gss,
    context: Handle,
    principal: Handle,
    file: Handle,
    copy: Handle,
}

impl Gss {
    /// Reads the keys of a principal. They work only for Kerberos itself, not for SPNEGO for
    /// example.
    pub(crate) fn keys(&self, principal: &str) -> Result<Keys<'_>, Error> {
        let krb5 = &self.0;
        let null = null_mut();
        let name = CString::new(principal).unwrap_or_default();
        let mut own = Selection { gss: self, context: null, principal: null, file: null, copy: null };
        let mut keys = Keys(self, null);

        // SAFETY: Each handle is used only after the call that sets it has succeeded. `keys`
        // reopens the copy by name, so the copy outlives `own`.
        unsafe {
            self.check((krb5.krb5_init_context)(&mut own.context))?;
            self.check((krb5.krb5_parse_name)(own.context, name.as_ptr(), &mut own.principal))?;
            self.check((krb5.krb5_kt_default)(own.context, &mut own.file))?;
            self.check((krb5.krb5_kt_resolve)(own.context, COPY.as_ptr(), &mut own.copy))?;
            if own.copy_entries()? == 0 {
                return Err(Error { minor: 0, text: "no entry has this name".to_owned() });
            }
            self.call(|minor| (krb5.gss_krb5_import_cred)(minor, null, null, own.copy, &mut keys.1))?;
        }
        Ok(keys)
    }

    /// Turns the result of a `krb5_` function into an error.
    pub(super) fn check(&self, code: i32) -> Result<(), Error> {
        // SAFETY: `error_message` returns a C string for any code.
        let text =
            || unsafe { CStr::from_ptr((self.0.error_message)(code.into())) }.to_string_lossy().into_owned();
        if code == 0 { Ok(()) } else { Err(Error { minor: code, text: text() }) }
    }
}

impl Selection<'_> {
    /// Copies the principal's entries from the keytab file, and returns their number.
    ///
    /// # Safety
    /// All handles must be live.
    unsafe fn copy_entries(&self) -> Result<usize, Error> {
        let Self { gss, context, principal, file, copy } = *self;
        let mut cursor = null_mut();
        let mut entry = KeytabEntry::default();
        let mut count = 0;

        // SAFETY: Cursor and entry are used only after the calls that fill them, and freed once.
        unsafe {
            gss.check((gss.0.krb5_kt_start_seq_get)(context, file, &mut cursor))?;
            while (gss.0.krb5_kt_next_entry)(context, file, &mut entry, &mut cursor) == 0 {
                let is_own = (gss.0.krb5_principal_compare)(context, entry.principal, principal) != 0;
                count += usize::from(is_own && (gss.0.krb5_kt_add_entry)(context, copy, &mut entry) == 0);
                (gss.0.krb5_free_keytab_entry_contents)(context, &mut entry);
            }
            (gss.0.krb5_kt_end_seq_get)(context, file, &mut cursor);
        }
        Ok(count)
    }
}

impl Drop for Selection<'_> {
    fn drop(&mut self) {
        let krb5 = &self.gss.0;
        // SAFETY: See the invariant. The last two functions accept null.
        unsafe {
            for keytab in [self.file, self.copy].into_iter().filter(|keytab| !keytab.is_null()) {
                (krb5.krb5_kt_close)(self.context, keytab);
            }
            (krb5.krb5_free_principal)(self.context, self.principal);
            (krb5.krb5_free_context)(self.context);
        }
    }
}
