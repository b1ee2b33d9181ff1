//! Tests that the missed events of a reconnected client wait for all its logins, however slow.
//!
//! A client receives events only for znodes that it may read, and it must log in again on each
//! connection. So the member holds the events back until the first request that is not a login.

use std::time::Duration;

use harness::codes::CREATED;
use harness::watches::Watch;
use harness::{Connection, Ensemble, Op, is_apache};

use super::digest_md5::{Response, challenge};
use super::{READ, SASL_CLASS, options_with_users};

/// A tenth of the session timeout.
const PAUSE: Duration = Duration::from_secs(1);

/// A login, and the path, scheme and id of a znode that only this identity may read.
#[derive(Clone, Copy, Debug)]
struct Login {
    /// The credentials of the `digest` scheme, or `None` for the SASL login of `bob`.
    digest: Option<&'static str>,
    znode: [&'static str; 3],
}

const ANNA: Login =
    Login { digest: Some("anna:secret"), znode: ["/anna", "digest", "anna:Wap/fLaD11BLJBT+7fkDcVxaT7c="] };
const BEN: Login =
    Login { digest: Some("ben:secret"), znode: ["/ben", "digest", "ben:PC0ZklqkbevtIFBcBaL/OQ9DLeA="] };
const BOB: Login = Login { digest: None, znode: ["/bob", "sasl", "bob"] };

#[test]
fn missed_events_wait_for_the_first_request_that_is_no_login() {
    if is_apache() {
        return; // ZooKeeper does not send missed events to persistent watches.
    }

    let (options, _jaas) = options_with_users(1);
    let ensemble = Ensemble::start(&options.with_config_line(SASL_CLASS));
    // For each client: its logins after the reconnect, and the request that follows them.
    let rows: [(&[Login], Op); 6] = [
        (&[], Op::ping()),
        (&[ANNA], Op::ping()),
        (&[ANNA], Op::set_watches2(0, [&[], &[], &[], &[], &["/"]])),
        (&[ANNA, BEN], Op::exists("/", false)),
        (&[BOB], Op::sync("/")),
        (&[BOB, BEN], Op::set_data("/open", b"", 7)),
    ];

    let sessions = rows.each_ref().map(|_| {
        let (mut client, response) = Connection::open(ensemble.address(1), 10_000);
        assert_eq!(client.call(&Watch::Recursive.set_request("/")).err, 0);
        client.disconnect();
        response
    });

    let mut writer = ensemble.open(1);
    writer.create("/open");
    for [path, scheme, id] in [ANNA, BOB, BEN].map(|login| login.znode) {
        writer.succeed(&Op::create_with_acl(path, READ, scheme, id));
    }

    std::thread::scope(|scope| {
        for ((logins, request), session) in rows.iter().zip(&sessions) {
            let mut client = ensemble.reattach(1, session, 0);
            scope.spawn(move || {
                for login in *logins {
                    log_in_slowly(&mut client, *login);
                }
                std::thread::sleep(PAUSE);

                let readable = ["/open"].into_iter().chain(logins.iter().map(|login| login.znode[0]));
                let expected: Vec<_> = readable.map(|path| (CREATED, path.to_owned())).collect();
                assert_eq!(client.call_with_events(request).0, expected, "{logins:?}");
            });
        }
    });
}

/// Logs in with a pause before each step. Like kazoo, a call fails if an event precedes its reply.
fn log_in_slowly(client: &mut Connection, login: Login) {
    std::thread::sleep(PAUSE);
    let request = match login.digest {
        Some(credentials) => Op::auth("digest", credentials.as_bytes()),
        None => {
            let response = Response::new("bob", "bobsecret", &challenge(client));
            std::thread::sleep(PAUSE);
            Op::sasl(response.token().as_bytes())
        }
    };
    assert_eq!(client.call(&request).err, 0);
}
