//! Ships an object that is too large for one call, as an [upload](starling_proto::region::UploadId). Other calls pass between
//! its parts.

use starling_core::object::Object;
use starling_core::region::{Holding, Priority, Undelivered};
use starling_core::report::{Failure, Refusal};
use starling_proto::control::call;
use starling_proto::region::{Packed, Shipment, UploadId, UploadPart};
use xxhash_rust::xxh3::xxh3_64;

use super::packing::pack;
use super::remote::Session;
use super::shipping::agrees_on;
use super::{LinkFailure, Outcome, Purpose, Remote, Version};

impl Remote {
    /// `object` was read after the ticket of `session` was taken.
    pub(super) async fn upload(
        &self,
        session: Session,
        version: &Version,
        object: Object,
    ) -> Result<Outcome, LinkFailure> {
        let (store, purpose, priority) = (&self.cluster.store, session.purpose, session.purpose.priority());
        let turn = if priority == Priority::Background { Some(self.upload_turn.lock().await) } else { None };
        // The upload before this one may have had the same object.
        if turn.is_some() && self.holdings(purpose, std::slice::from_ref(version)).await? == [Holding::Covers] {
            return Ok(Ok(()));
        }
        let body = pack(store, object.clone()).await?;
        let (length, checksum) = (body.compressed.len(), xxh3_64(&body.compressed));
        let upload = UploadId { sender: self.cluster.id(), priority, length, checksum };
        if !self.send_parts(&session, upload, &body).await? {
            return Ok(Err(Undelivered::Receiver(Failure::Refused(Refusal::Overloaded))));
        }
        let session = self.with_new_ticket(purpose, version, &object).await?.unwrap_or(session);
        let ticket = &session.terms.ticket;
        let fence = ticket.fence(self.cluster.serving_ring()?.read().partition_of(&version.0));
        let head = pack(store, vec![(version.0.clone(), fence)]).await?;
        let objects = Packed { bytes: head.bytes + body.bytes, ..head };
        let shipment = Shipment { epoch: ticket.epoch, objects, is_tail: purpose == Purpose::Tail };
        Ok(self.ask_each(&session, 1, call::link_ship_upload(session.own, shipment, upload)).await?.remove(0))
    }

    /// Returns false if the gateway has no room.
    async fn send_parts(&self, session: &Session, upload: UploadId, body: &Packed) -> Result<bool, LinkFailure> {
        let mut offset = 0;
        while offset < upload.length {
            // An operator may have paused the link.
            self.session(session.purpose)?;
            let bytes = body.compressed.slice(offset..upload.length.min(offset + self.largest_call(session)));
            let held = self.ask(session, call::link_upload(session.own, UploadPart { upload, offset, bytes })).await?;
            if held <= offset {
                return Ok(false);
            }
            offset = held;
        }
        Ok(true)
    }

    /// On a slow link, GC rounds would outdate the first ticket of every attempt. A new ticket is valid if a read after that
    /// ticket finds the same object (R31).
    async fn with_new_ticket(
        &self,
        purpose: Purpose,
        version: &Version,
        uploaded: &Object,
    ) -> Result<Option<Session>, LinkFailure> {
        let (session, ring) = (self.session(purpose)?, self.cluster.serving_ring()?);
        let found = self.read_batch(&ring, &[(version, Holding::Other)]).await?.pop().and_then(Result::ok);
        Ok((found.as_ref() == Some(uploaded) && agrees_on(&session, &ring, version)).then_some(session))
    }
}
