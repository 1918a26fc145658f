"""Corrections of how notifications are repeated, dropped, stopped and reported as failing."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Audit and monitoring",
        area="owners of subscriptions",
        change="A subscription [stops](../operations/notifications.md#when-the-owner-loses-access) if its"
        " owner's alias was deleted or moved, or its AppRole has another role ID. From feature level 8, deleting the"
        " owner's user, role or user mapping ends it, even if the name is created again. Any change of the owner's"
        " access to the selected paths sends the gap `access`",
        action="Run `holdfast notification list`, and set the URL of each subscription that has stopped",
        reason="security",
        advisories=("HF-210",),
        wider_access="",
        check="your receivers",
    ),
    Correction(
        feature="Audit and monitoring",
        area="subscriptions of a Python plugin's logins",
        change="A subscription that a login to a Python plugin with `login_now` owns has a warning. From feature level"
        " 8, it is listed in `attention`, and [ends](../operations/notifications.md#logins-to-a-python-plugin) when"
        " the leader sees that its user is missing",
        action="Set the URL of each such subscription with an AppRole login, or delete it before its user",
        reason="security",
        advisories=("HF-210",),
        wider_access="",
        check="your plugins",
    ),
    Correction(
        feature="Audit and monitoring",
        area="rejected notifications",
        change="A message that its receiver keeps rejecting is dropped after 24 hours, or after a minute for 400, 413"
        " and 422, and the subscription stays `failing` until another real message arrives. **It used to be dropped"
        " after a minute for most failures, and the subscription then looked healthy**",
        action="Respond with 2xx to the types that a receiver ignores, because a rejected message now holds back the"
        " others. `holdfast notification skip` drops one",
        reason="safety",
        wider_access="",
        check="your receivers",
    ),
    Correction(
        feature="Audit and monitoring",
        area="responses to notifications",
        change="The leader waits 30 s for a response instead of 10, and obeys `Retry-After`. From feature level 8,"
        " status 410 pauses the subscription",
        action="",
        reason="safety",
        wider_access="",
        check="your receivers",
    ),
    Correction(
        feature="Audit and monitoring",
        area="the host of a subscription",
        change="Reading or listing subscriptions shows each receiver's host",
        action="If a receiver's host name is its only credential, let it verify the signature",
        reason="safety",
        wider_access="Callers who may read or list subscriptions learn their hosts",
        check="your receivers",
    ),
)
