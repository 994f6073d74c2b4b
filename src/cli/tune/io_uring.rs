//! Whether the broker can use io_uring, and if not, how to allow it.

use super::finding::{Asked, Finding, Unknown};
use super::machine::Machine;
use super::parse::{number, status};
use millstream::internal::requested_io_backend;
use millstream_client::internal::procfs;

/// The first Linux with everything that a shard's ring needs (`IORING_SETUP_DEFER_TASKRUN`).
const RELEASE_MIN: (u32, u32) = (6, 1);
/// 0 allows io_uring to all processes, 1 to [`GROUP`] and to CAP_SYS_ADMIN, and 2 to none.
const DISABLED: &str = "/proc/sys/kernel/io_uring_disabled";
/// A group id, or -1 for none.
const GROUP: &str = "/proc/sys/kernel/io_uring_group";
/// The user and the group of the packaged service.
const SERVICE_ACCOUNT: &str = "millstream";

/// An old release number proves nothing, because distributions backport io_uring.
pub(super) fn kernel_release(asked: &Asked) -> Result<Vec<Finding>, Unknown> {
    let machine = asked.machine;
    let release = machine.read("/proc/sys/kernel/osrelease")?;
    let wanted = format!("{}.{} or later", RELEASE_MIN.0, RELEASE_MIN.1);
    if procfs::kernel_version(&release) >= Some(RELEASE_MIN) {
        return Ok(vec![Finding::ok(release, wanted)]);
    }
    if machine.probe_io_uring().is_ok() {
        return Ok(vec![Finding::ok(release, wanted + ", or a backport")]);
    }
    let has_seccomp_filter = status(machine, "Seccomp").is_ok_and(|mode| mode == "2");
    if disabled(machine)? != 0 || has_seccomp_filter {
        return Err(Unknown(format!(
            "Linux {release} may have a backport of io_uring, as RHEL 9 does, which cannot be probed while a sysctl or a seccomp filter forbids it"
        )));
    }
    let say =
        "Millstream cannot use io_uring on this kernel and falls back to epoll: boot a newer one.";
    Ok(vec![Finding::advice(release, wanted, say)])
}

pub(super) fn backend(asked: &Asked) -> Result<Vec<Finding>, Unknown> {
    let requested = requested_io_backend(asked.config);
    let finding = match (requested, asked.machine.probe_io_uring()) {
        ("epoll", _) => Finding::ok("epoll", "epoll"),
        (_, Ok(())) => Finding::ok("io_uring", "io_uring"),
        ("auto", Err(cause)) => Finding::advice(
            "epoll",
            "io_uring",
            format!("The broker falls back to epoll: {cause}."),
        ),
        (_, Err(cause)) => Finding::advice(
            "none",
            "io_uring",
            format!("The broker does not start: {cause}."),
        ),
    };
    Ok(vec![finding])
}

/// Does not probe, because under sudo the probe passes where the broker's user is refused.
pub(super) fn sysctl(asked: &Asked) -> Result<Vec<Finding>, Unknown> {
    let now = disabled(asked.machine)?;
    let cause = match now {
        0 => return Ok(vec![Finding::ok(0, 0)]),
        _ if requested_io_backend(asked.config) == "epoll" => {
            return Ok(vec![Finding::ok(now, "any, with epoll")]);
        }
        1 => match number(asked.machine, GROUP) {
            Ok(group @ 0..) if includes_broker(asked.machine, group) => {
                return Ok(vec![Finding::ok(now, format!("0, or 1 in group {group}"))]);
            }
            Ok(group @ 0..) => format!(
                "io_uring is restricted to privileged processes and group {group}, which includes neither this user nor {SERVICE_ACCOUNT}"
            ),
            _ => "io_uring is restricted to privileged processes".to_owned(),
        },
        _ => "io_uring is switched off for all processes".to_owned(),
    };
    let say = format!(
        "{cause}. To allow it to the broker's group only, run `sysctl -w kernel.io_uring_disabled=1 kernel.io_uring_group=$(id -g {SERVICE_ACCOUNT})`. 0 allows it to all users. Restart the broker afterwards."
    );
    Ok(vec![Finding::advice(now, 0, say).change(DISABLED, 0)])
}

/// A kernel without the sysctl behaves as with 0.
fn disabled(machine: &dyn Machine) -> Result<i64, Unknown> {
    let sysctls = machine.list("/proc/sys/kernel");
    if !sysctls.is_empty() && !sysctls.iter().any(|name| name == "io_uring_disabled") {
        return Ok(0);
    }
    number(machine, DISABLED)
}

/// Whether the group includes this process or the packaged service.
fn includes_broker(machine: &dyn Machine, group: i64) -> bool {
    let group = group.to_string();
    let includes_process = ["Gid", "Groups"].iter().any(|field| {
        status(machine, field).is_ok_and(|ids| ids.split_whitespace().any(|id| id == group))
    });
    let groups = machine.read("/etc/group").unwrap_or_default();
    let includes_service = groups.lines().any(|line| {
        let [name, _, id, members] = line.split(':').collect::<Vec<_>>()[..] else {
            return false;
        };
        id == group
            && (name == SERVICE_ACCOUNT || members.split(',').any(|it| it == SERVICE_ACCOUNT))
    });
    includes_process || includes_service
}
