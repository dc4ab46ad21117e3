-- The health of a PaxosCluster for Argo CD, which passes the object as `obj`. See docs/operate/gitops.md.
-- Argo CD loads no string library by default, so none is used.

local status = obj.status or {}
local conditions = {}
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end

local function is(kind, value)
  return conditions[kind] ~= nil and conditions[kind].status == value
end

local function report(health, kind)
  return { status = health, message = conditions[kind].reason .. ": " .. conditions[kind].message }
end

if conditions.Ready == nil or status.observedGeneration ~= obj.metadata.generation then
  return { status = "Progressing", message = "The operator has not seen this spec yet" }
end
if is("Stalled", "True") then
  return report("Degraded", "Stalled")
end
-- The log serves, but somebody should look before the grace period ends.
if is("ChangesPending", "True") then
  return report("Degraded", "ChangesPending")
end

local reason = conditions.Ready.reason
if reason == "Paused" or reason == "Demoted" then
  return report("Suspended", "Ready")
end
if reason == "StandbyStale" or reason == "DiskFull" or reason == "DiskStalled" then
  return report("Degraded", "Ready")
end
if not is("Ready", "True") then
  return report("Progressing", "Ready")
end
-- These have no leader on purpose, so the other conditions cannot become true.
if reason == "Hibernated" or reason == "Standby" then
  return report("Healthy", "Ready")
end

local transient = { JobsPending = true, BackupPending = true, GrantsPending = true }
local waiting = nil
for _, kind in ipairs({ "JobsReady", "BackupReady", "AccessReady" }) do
  if is(kind, "False") then
    if not transient[conditions[kind].reason] then
      return report("Degraded", kind)
    end
    waiting = report("Progressing", kind)
  end
end
return waiting or report("Healthy", "Ready")
