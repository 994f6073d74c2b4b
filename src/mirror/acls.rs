//! Copies ACLs on request, as `reconcile::acls` plans it.

use crate::Result;
use crate::link::Link;
use crate::reconcile::Clusters;
use crate::reconcile::acls::{Scope, Step, plan};
use crate::timer::Timer;
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
const ACLS_PER_REQUEST: usize = 1000;

#[derive(Default)]
pub(crate) struct Acls {
    pub(crate) timer: Timer,
    /// Names the ACLs that stay because the mirror did not create them.
    pub(crate) note: Option<String>,
}

impl Acls {
    pub(crate) fn follow(&mut self, link: &mut Link) -> Result<()> {
        if !link.definition.acls {
            self.note = None;
        } else if self.timer.is_due() {
            self.copy(link)
                .map_err(|why| format!("ACLs do not follow: {why}"))?;
            self.timer.restart(INTERVAL);
        }
        Ok(())
    }

    fn copy(&mut self, link: &mut Link) -> Result<()> {
        let [source, local] = [&mut link.source, &mut link.local].map(|cluster| {
            cluster
                .call(|admin| admin.describe_acls(None)?.check("describe the ACLs"))
                .map(BTreeSet::from_iter)
        });
        let topics = link.local.topics.values();
        let others = topics.filter(|it| !it.holds_broker_state() && link.topic(&it.name).is_none());
        let selects_group = |id: &str| link.groups.is_match(id);
        let scope = Scope {
            mirrored_topics: link.topics.iter().map(|it| it.name.as_str()).collect(),
            other_topics: others.map(|it| it.name.as_str()).collect(),
            groups: (!link.definition.groups.is_empty()).then_some(&selects_group),
        };
        let plan = plan(&scope, &source?, &local?, link.ledger.clone());
        self.note = plan.kept.first().map(|acl| {
            let (count, principal, name) = (plan.kept.len(), &acl.principal, &acl.resource_name);
            format!("ACLs that the source lacks, or that cover other topics too, stay unless the mirror has created them: {count}, such as that of {principal:?} on {name:?}")
        });
        plan.steps.iter().try_for_each(|step| perform(link, step))
    }
}

fn perform(link: &mut Link, step: &Step) -> Result<()> {
    match step {
        Step::Store(changes) => link.store(changes),
        Step::Create(acls) => acls.chunks(ACLS_PER_REQUEST).try_for_each(|acls| {
            link.local.call(|admin| {
                admin
                    .create_acls(acls)?
                    .into_iter()
                    .try_for_each(|it| it.check("create an ACL"))
            })
        }),
        Step::Delete(acls) => acls.chunks(ACLS_PER_REQUEST).try_for_each(|acls| {
            link.local.call(|admin| {
                admin
                    .delete_acls(acls)?
                    .into_iter()
                    .try_for_each(|it| it.check("delete an ACL").map(drop))
            })
        }),
    }
}
