//! Whether the broker can use io_uring, and if not, how to allow it.

use super::finding::{Asked, Finding, Unknown};
use super::machine::Machine;
use super::parse::{number, status};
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
    let Err(cause) = machine.probe_io_uring() else {
        return Ok(vec![Finding::ok(release, wanted + ", or a backport")]);
    };
    let has_seccomp_filter = status(machine, "Seccomp").is_ok_and(|mode| mode == "2");
    if disabled(machine)? != 0 || has_seccomp_filter {
        return Err(Unknown(format!(
            "Linux {release} may have a backport of io_uring, as RHEL 9 does, which cannot be probed while a sysctl or a seccomp filter forbids it"
        )));
    }
    let say = format!("Millstream cannot use io_uring here: {cause}.");
    Ok(vec![Finding::advice(release, wanted, say)])
}

pub(super) fn backend(asked: &Asked) -> Result<Vec<Finding>, Unknown> {
    let requested = asked.config.requested_io_backend();
    let mut probed = asked.machine.probe_io_uring();
    // The probe tells only what this user may do.
    if let (Ok(1), Ok(group)) = (disabled(asked.machine), number(asked.machine, GROUP)) {
        match includes_service(asked.machine, group) {
            Some(false) => probed = Err(format!("io_uring is not allowed to {SERVICE_ACCOUNT}")),
            Some(true) if probed.is_err() && requested != "epoll" => {
                return Err(Unknown(format!(
                    "io_uring is restricted to group {group}: run this as {SERVICE_ACCOUNT}"
                )));
            }
            _ => {}
        }
    }
    let finding = match (requested, probed) {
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
        _ if asked.config.requested_io_backend() == "epoll" => {
            return Ok(vec![Finding::ok(now, "any, with epoll")]);
        }
        1 => match number(asked.machine, GROUP) {
            Ok(group @ 0..) => return Ok(vec![membership(asked.machine, group)]),
            _ => "io_uring is restricted to privileged processes",
        },
        _ => "io_uring is switched off for all processes",
    };
    let say = format!(
        "{cause}. 0 allows it to all users. To allow only the broker, put kernel.io_uring_disabled=1 and its group id as kernel.io_uring_group into /etc/sysctl.d/90-millstream.conf, and run `sysctl --system`. Restart the broker afterwards."
    );
    Ok(vec![Finding::advice(now, 0, say).change(DISABLED, 0)])
}

/// A group is a deliberate restriction, so `--apply` does not lift it.
fn membership(machine: &dyn Machine, group: i64) -> Finding {
    let (user, is_member) = match includes_service(machine, group) {
        Some(is_member) => (SERVICE_ACCOUNT, is_member),
        None => ("$USER", includes_process(machine, group)),
    };
    let say = format!(
        "io_uring is restricted to group {group}, which lacks the broker's user. Add it, and restart the broker."
    );
    let advice = Finding::advice(1, format!("0, or 1 in group {group}"), say);
    (advice.by_hand(format!("usermod -aG {group} {user}"))).unless(is_member)
}

/// A kernel without the sysctl behaves as with 0.
fn disabled(machine: &dyn Machine) -> Result<i64, Unknown> {
    let sysctls = machine.list("/proc/sys/kernel");
    if !sysctls.is_empty() && !sysctls.iter().any(|name| name == "io_uring_disabled") {
        return Ok(0);
    }
    number(machine, DISABLED)
}

fn includes_process(machine: &dyn Machine, group: i64) -> bool {
    let has_group = |ids: String| ids.split_whitespace().any(|id| id.parse() == Ok(group));
    (["Gid", "Groups"].iter()).any(|field| status(machine, field).is_ok_and(has_group))
}

/// `None` if the packaged service is not installed.
fn includes_service(machine: &dyn Machine, group: i64) -> Option<bool> {
    let groups = machine.read("/etc/group").ok()?;
    let ids = groups.lines().filter_map(|line| {
        let [name, _, id, members] = line.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        let mut accounts = members.split(',').chain([name]);
        accounts.any(|it| it == SERVICE_ACCOUNT).then_some(id)
    });
    ids.map(|id| id.parse() == Ok(group)).max()
}
