//! ListGroups: the groups of every coordinator that the caller may describe, sorted by id.

use super::coordinator_pages::{Awaited, Pages};
use super::listing;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::group::{self, ListFilter};
use crate::io::Pieces;
use crate::mail::{Page, PageFilter};
use crate::metadata::OFFSETS_TOPIC_NAME;
use crate::security::{Operation, ResourceType};
use crate::wire::{DecodeError, ErrorCode, ListGroupsRequest, ListGroupsResponse, ListedGroup};
use std::sync::Arc;

/// A request that waits for the coordinators.
pub struct ListGroups {
    head: Head,
    pages: Box<Pages<group::ListedGroup>>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ListGroupsRequest<'_> = head.decode(&frame)?;
    let filter = ListFilter::of(&request.states_filter, &request.types_filter);
    let filter = PageFilter::Groups(Arc::new(filter));
    let pages = Box::new(Pages::new(context, OFFSETS_TOPIC_NAME, filter));
    Ok(ListGroups { head: *head, pages }.ask(context))
}

fn refusal(error_code: ErrorCode) -> ListGroupsResponse<'static> {
    ListGroupsResponse {
        error_code,
        ..Default::default()
    }
}

impl ListGroups {
    fn ask(mut self, context: &mut Context<'_>) -> Progress {
        self.pages.ask(context);
        self.proceed(context)
    }

    pub(super) fn answered(
        mut self,
        context: &mut Context<'_>,
        page: Page<group::ListedGroup>,
    ) -> Progress {
        self.pages.add(page);
        self.proceed(context)
    }

    fn proceed(self, context: &mut Context<'_>) -> Progress {
        Progress::Wait(match self.pages.awaited() {
            Awaited::Page => Pending::ListGroups(self),
            Awaited::Turn => Pending::next_turn(context.now, |context| self.ask(context)),
            Awaited::Nothing => return self.respond(context),
        })
    }

    fn respond(self, context: &mut Context<'_>) -> Progress {
        let head = self.head;
        let mut groups = match self.pages.merge(|listed| &listed.group) {
            Ok(groups) => groups,
            Err(error) => return head.reply(&refusal(error)),
        };
        let may_list_all = context.may_list_all_groups();
        listing::respond(
            context,
            &head,
            ListGroupsResponse::default(),
            groups.items(),
            move |context, listing, _, _| {
                let listed = groups.pop();
                let id = &*listed.group;
                if !may_list_all && !context.may(Operation::Describe, ResourceType::Group, id) {
                    return;
                }
                match listing.check_room() {
                    Ok(()) => listing.push(&ListedGroup {
                        group_id: id.into(),
                        protocol_type: listed.protocol_type.as_ref().into(),
                        group_state: listed.state.into(),
                        group_type: listed.kind.into(),
                    }),
                    Err(limit) => listing.fail(head.refuse(&refusal(limit.code), limit.message)),
                }
            },
        )
    }
}
