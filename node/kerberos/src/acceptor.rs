//! Verifies Kerberos tickets for one service principal, and explains each rejection.
//!
//! [`crate::protocol`] lists the steps of a login. A step can fail in two ways: the client's token
//! is invalid ([`Failure::Refused`]), or this host cannot check it ([`Failure::Unchecked`]).
use std::env;
use std::io::{self, ErrorKind};

use crate::gss::{Error, Established, Gss};
use crate::protocol::{Accepted, Failure, Refusal, Service};

// The error codes of RFC 4120, section 7.5.9.
const BAD_INTEGRITY: i32 = 31;
const TICKET_EXPIRED: i32 = 32;
const TICKET_NOT_YET_VALID: i32 = 33;
const REPEAT: i32 = 34;
const NOT_US: i32 = 35;
const SKEW: i32 = 37;
/// MIT's `KRB5KRB_AP_ERR_ILL_CR_TKT`, which the RFC does not list.
const UNKNOWN_PATH: i32 = 43;
const BAD_KEY_VERSION: i32 = 44;
const NO_KEY: i32 = 45;
/// MIT's `KRB5_NOPERM_ETYPE`, in the same table.
const TYPE_NOT_PERMITTED: i32 = 236;

/// The loaded library, and the member's principal.
pub(crate) struct Acceptor {
    gss: Gss,
    service: Service,
}

impl Acceptor {
    /// Loads the library, and checks that the keytab has a key for `principal`.
    pub(crate) fn open(principal: &str) -> Result<Self, String> {
        let gss = Gss::load()?;
        let krb5_conf = env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".to_owned());
        let default_realm =
            gss.default_realm().map_err(|error| format!("{krb5_conf} cannot be used: {error}"))?;
        if default_realm.is_none() && !principal.contains('@') {
            return Err(format!(
                "the principal `{principal}` has no realm, and {krb5_conf} gives no default realm"
            ));
        }

        let principal = gss
            .principal(principal)
            .and_then(|name| name.text())
            .map_err(|error| format!("the principal `{principal}` is not valid: {}", error.text))?;
        gss.keys(&principal).map_err(|error| no_key(&principal, &error))?;
        Ok(Self { gss, service: Service { principal, default_realm } })
    }

    pub(crate) fn service(&self) -> Service {
        self.service.clone()
    }

    /// Checks the client's first token, and signs the server's `offer` of security layers with the
    /// key of its ticket.
    pub(crate) fn accept(&self, token: &[u8], offer: &[u8]) -> Result<Accepted, Failure> {
        let principal = &self.service.principal;
        let keys = self.gss.keys(principal);
        let keys = keys.map_err(|error| Failure::Unchecked(no_key(principal, &error)))?;

        let Established { context, client, reply } = keys.accept(token)?;
        Ok(Accepted {
            client: client.text()?,
            default_realm: self.service.default_realm.clone(),
            proof: reply,
            offer: context.wrap(offer)?,
            context: context.export()?,
        })
    }

    /// Returns the message in a token, if the client of this security context signed it.
    pub(crate) fn unwrap(&self, context: &[u8], token: &[u8]) -> Result<Vec<u8>, Failure> {
        let context = self.gss.import(context).map_err(|error| Failure::Unchecked(error.text))?;
        let cause = "malformed token: the last token lacks the client's signature";
        context
            .unwrap(token)
            .map_err(|error| Failure::Refused(Refusal { detail: error.text, ..cause.into() }))
    }
}

/// The error for a missing key. It names the keytab, which the library's own message often omits.
fn no_key(principal: &str, error: &Error) -> String {
    let keytab = env::var("KRB5_KTNAME").unwrap_or_else(|_| "/etc/krb5.keytab".to_owned());
    let keytab = keytab.trim_start_matches("FILE:");
    format!(
        "the keytab {keytab} gives no key for the principal {principal} ({}). \
         `klist -k {keytab}`, run as the member's user, must list it",
        error.text
    )
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let cause = match error.kerberos_code() {
            SKEW | TICKET_NOT_YET_VALID => {
                "clock skew: compare the clocks of the client, the KDC and this member"
            }
            TICKET_EXPIRED => {
                "the ticket has expired: the client must renew it, unless this member's clock is wrong"
            }
            REPEAT => "replay: this token was used before",
            NOT_US => "the ticket is for another principal: the client must ask for that of this member",
            BAD_KEY_VERSION => "the keytab lacks the key version of the ticket: one of them is outdated",
            BAD_INTEGRITY => "wrong key: the keytab differs from the KDC, or the token is damaged",
            NO_KEY => "the keytab has no key of the ticket's encryption type",
            TYPE_NOT_PERMITTED => "krb5.conf does not permit the ticket's encryption type",
            UNKNOWN_PATH => {
                "the ticket has passed a middle realm: \
                 name its path under `[capaths]` in this member's krb5.conf"
            }
            _ if is_fault_of_host(&error) => return Self::Unchecked(error.text),
            _ => "the Kerberos library rejects the token",
        };
        Self::Refused(Refusal { detail: error.text, ..cause.into() })
    }
}

/// Whether the error comes from a failed system call, for example on a replay cache that the
/// operator has configured.
fn is_fault_of_host(error: &Error) -> bool {
    use ErrorKind::{
        NotFound, OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull,
    };
    matches!(
        io::Error::from_raw_os_error(error.minor).kind(),
        NotFound | OutOfMemory | PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull
    )
}
