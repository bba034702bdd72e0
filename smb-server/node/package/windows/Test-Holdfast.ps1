#Requires -Version 5.1
<#
.SYNOPSIS
Checks a continuously available Holdfast share from Windows, and writes a report.

.DESCRIPTION
Checks Kerberos, continuous availability, multichannel and the witness. Then it writes numbered
blocks through one handle while you fail the serving node, and reads them back.

Run it as an administrator. It creates one folder in the share, and on request one virtual machine
and one database, all named holdfast-test-ID. It removes them at the end, except that the folder
stays if its blocks could not be verified.

Exit codes: 0 if every check passed, 1 if one failed, 2 if none failed but one was skipped.

.PARAMETER Path
A folder in the share, by the cluster's name: \\files\vms

.PARAMETER Seconds
How long blocks are written. They take up to 400 KiB a second.

.PARAMETER VirtualMachine
Also runs an empty Hyper-V virtual machine from the share.

.PARAMETER SqlInstance
Also writes to a database in the share, through this SQL Server instance.

.PARAMETER WitnessPort
The port of listen.witness on the nodes.

.PARAMETER Report
The report, as JSON. It must not exist yet. Default: holdfast-test-ID.json

.EXAMPLE
.\Test-Holdfast.ps1 \\files\vms -VirtualMachine
#>
[CmdletBinding()]
param(
    [Parameter(Mandatory = $true, Position = 0)] [string] $Path,
    [ValidateRange(1, 3600)] [int] $Seconds = 300,
    [switch] $VirtualMachine,
    [string] $SqlInstance,
    [ValidateRange(1, 65535)] [int] $WitnessPort = 13501,
    [string] $Report
)
$ErrorActionPreference = 'Stop'

$BlockBytes = 4096
$Name = 'holdfast-test-' + [Guid]::NewGuid().ToString('N').Substring(0, 12)
$Checks = New-Object Collections.ArrayList
# What the steps have created and counted.
$Run = @{ File = $null; Blocks = 0; Vm = $null; Sql = $null; HasDatabase = $false; Rows = 0
    SqlError = $null; Connections = @(); HasWrittenAll = $false; IsVerified = $false }

function Add-Result([string] $Check, [string] $Result, [string] $Detail) {
    [void] $Checks.Add([ordered] @{ check = $Check; result = $Result; detail = $Detail })
    Write-Host ('{0,-8} {1}: {2}' -f $Result, $Check, $Detail)
}

# A step returns what it has seen, or throws the cause of its failure.
function Invoke-Check([string] $Check, [scriptblock] $Step, [switch] $OverSmb) {
    if ($OverSmb -and -not $Server) {
        Add-Result $Check 'skipped' 'needs Windows and a path like \\files\vms'
        return
    }
    try { Add-Result $Check 'passed' "$(& $Step)" }
    catch { Add-Result $Check 'failed' $_.Exception.Message }
}

function Get-Block([int] $Number) {
    , [Text.Encoding]::ASCII.GetBytes(("{0:D15}`n" -f $Number) * ($BlockBytes / 16))
}

function Test-Kerberos {
    $ticket = klist.exe | Select-String -Pattern "cifs/$([regex]::Escape($Server))[ .]"
    if (-not $ticket) { throw "no ticket for cifs/${Server}: use the cluster's name in its domain" }
    @($ticket)[0].Line.Trim()
}

function Test-ContinuousAvailability {
    $connection = Get-SmbConnection -ServerName $Server |
        Where-Object { $_.ShareName -eq $Share } | Select-Object -First 1
    if (-not $connection.ContinuouslyAvailable) { throw "run: holdfast share set $Share ca=on" }
    "SMB $($connection.Dialect), signed: $($connection.Signed), encrypted: $($connection.Encrypted)"
}

function Test-Channel {
    $paths = @(Get-SmbMultichannelConnection -ServerName $Server)
    if (-not $paths) { throw 'no channel is listed: see Get-SmbClientConfiguration' }
    $lines = foreach ($one in $paths) {
        "$($one.CurrentChannels) from $($one.ClientIpAddress) to $($one.ServerIpAddress)"
    }
    $lines -join '; '
}

function Get-TcpConnection([int] $Port) {
    Get-NetTCPConnection -RemotePort $Port -State Established -ErrorAction SilentlyContinue
}

function Test-Witness {
    foreach ($attempt in 1..60) {
        $nodes = @(Get-TcpConnection $WitnessPort | ForEach-Object { $_.RemoteAddress })
        if ($nodes) { return "connected to $($nodes[0]); 'holdfast witness list' must show it" }
        Start-Sleep -Seconds 1
    }
    throw "no connection to a witness: open ports 135 and $WitnessPort on all nodes"
}

# The local ends of the TCP connections to the cluster's name.
function Get-SmbSocket {
    $addresses = [Net.Dns]::GetHostAddresses($Server) | ForEach-Object { "$_" }
    Get-TcpConnection 445 | Where-Object { $addresses -contains $_.RemoteAddress } |
        ForEach-Object { "$($_.LocalAddress):$($_.LocalPort)" }
}

# The loss of one channel is no failover: the session continues at its node on the others.
function Test-Failover {
    if (-not $Run.Connections) { throw "no TCP connection to $Server was found before the writes" }
    $kept = @(Get-SmbSocket | Where-Object { $Run.Connections -contains $_ })
    if ($kept) {
        throw ("$($kept.Count) of $($Run.Connections.Count) TCP connections are still open: " +
            'fail the serving node during the writes, with no other share of the cluster in use')
    }
    if (-not $Run.HasWrittenAll) { throw 'the handle did not survive the loss of its connections' }
    # This block shows that the handle works after the loss, however late that came.
    Write-NextBlock
    "the handle survived the loss of all $($Run.Connections.Count) connections"
}

function Start-TestMachine {
    $disk = [IO.Path]::Combine($Folder, 'disk.vhdx')
    $Run.Vm = Hyper-V\New-VM -Name $Name -Path $Folder -MemoryStartupBytes 256MB `
        -NewVHDPath $disk -NewVHDSizeBytes 1GB
    Hyper-V\Start-VM -VM $Run.Vm
    $disk
}

function Test-Machine {
    $vm = Hyper-V\Get-VM -Id $Run.Vm.Id
    if ($vm.State -ne 'Running') { throw "its state is $($vm.State)" }
    Hyper-V\Save-VM -VM $vm
    Hyper-V\Start-VM -VM $vm
    'still running, and saved and restored'
}

function Invoke-Sql([string] $Text) {
    $command = $Run.Sql.CreateCommand()
    $command.CommandText = $Text
    $command.CommandTimeout = 120
    $command.ExecuteScalar()
}

function New-TestDatabase {
    $settings = New-Object Data.SqlClient.SqlConnectionStringBuilder
    $settings['Data Source'] = $SqlInstance
    $settings['Integrated Security'] = $true
    $Run.Sql = New-Object Data.SqlClient.SqlConnection $settings.ToString()
    $Run.Sql.Open()
    $file = [IO.Path]::Combine($Folder, 'test').Replace("'", "''")
    $null = Invoke-Sql ("CREATE DATABASE [$Name] ON (NAME = test_data, FILENAME = N'$file.mdf') " +
        "LOG ON (NAME = test_log, FILENAME = N'$file.ldf')")
    $Run.HasDatabase = $true
    $null = Invoke-Sql "CREATE TABLE [$Name].dbo.numbers (n int PRIMARY KEY)"
    $Name
}

function Add-Row {
    try {
        $null = Invoke-Sql "INSERT INTO [$Name].dbo.numbers VALUES ($($Run.Rows))"
        $Run.Rows += 1
    }
    catch { $Run.SqlError = $_.Exception.Message }
}

function Test-Database {
    if ($Run.SqlError) { throw "row $($Run.Rows): $($Run.SqlError)" }
    # Going offline empties the database's cache.
    $null = Invoke-Sql "ALTER DATABASE [$Name] SET OFFLINE; ALTER DATABASE [$Name] SET ONLINE"
    $null = Invoke-Sql "DBCC CHECKDB ([$Name]) WITH NO_INFOMSGS"
    $rows = Invoke-Sql "SELECT COUNT(*) FROM [$Name].dbo.numbers"
    if ($rows -ne $Run.Rows) { throw "$rows of $($Run.Rows) committed rows are there" }
    "$rows rows, and DBCC CHECKDB finds no error"
}

function Write-NextBlock {
    $Run.File.Write((Get-Block $Run.Blocks), 0, $BlockBytes)
    $Run.Blocks += 1
}

function Write-Block {
    if ($Server) { $Run.Connections = @(Get-SmbSocket) }
    Write-Host "Writing for $Seconds s. Find $Name with 'holdfast handles', and run on its node:"
    Write-Host '    systemctl kill --kill-whom=main --signal=KILL holdfast'
    $clock = [Diagnostics.Stopwatch]::StartNew()
    $longest = 0
    while ($clock.Elapsed.TotalSeconds -lt $Seconds) {
        $began = $clock.ElapsedMilliseconds
        Write-NextBlock
        if ($Run.HasDatabase -and -not $Run.SqlError) { Add-Row }
        $longest = [Math]::Max($longest, $clock.ElapsedMilliseconds - $began)
        if ($Run.Blocks % 50 -eq 0) {
            Write-Progress 'Writing' "$($Run.Blocks) blocks, longest pause $longest ms" `
                -SecondsRemaining ([Math]::Max(0, $Seconds - $clock.Elapsed.TotalSeconds))
        }
        Start-Sleep -Milliseconds 10
    }
    Write-Progress 'Writing' -Completed
    $Run.HasWrittenAll = $true
    "$($Run.Blocks) blocks through one handle, longest pause $longest ms"
}

function Test-Block {
    $Run.File.Dispose()
    # FILE_FLAG_NO_BUFFERING: the blocks must come from the server, not from this client's cache.
    $options = [Enum]::ToObject([IO.FileOptions], $(if ($Server) { 0x20000000 } else { 0 }))
    $Run.File = [IO.FileStream]::new($BlockFile, [IO.FileMode]::Open, [IO.FileAccess]::Read,
        [IO.FileShare]::Read, 1, $options)
    $buffer = New-Object byte[] $BlockBytes
    for ($number = 0; $number -lt $Run.Blocks; $number++) {
        $read = [Convert]::ToBase64String($buffer, 0, $Run.File.Read($buffer, 0, $BlockBytes))
        if (-not $read.Equals([Convert]::ToBase64String((Get-Block $number)))) {
            throw "block $number was acknowledged, and is wrong or missing in $BlockFile"
        }
    }
    $Run.IsVerified = $true
    "all $($Run.Blocks) acknowledged blocks are right"
}

function Remove-TestObject {
    if ($Run.Vm) {
        Hyper-V\Stop-VM -VM $Run.Vm -TurnOff -Force -ErrorAction Continue
        Hyper-V\Remove-VM -VM $Run.Vm -Force
    }
    if ($Run.HasDatabase) { $null = Invoke-Sql "DROP DATABASE [$Name]" }
    if ($Run.Sql) { $Run.Sql.Dispose() }
    if ($Run.File) { $Run.File.Dispose() }
    if ($Run.Blocks -and -not $Run.IsVerified) { return "$Folder is kept for inspection" }
    [IO.Directory]::Delete($Folder, $true)
    "$Folder is removed"
}

if (-not (Test-Path -LiteralPath $Path -PathType Container)) {
    throw "$Path is not a folder that you can open: name a share, like \\files\vms"
}
if (-not $Report) { $Report = "$Name.json" }
$Report = $PSCmdlet.GetUnresolvedProviderPathFromPSPath($Report)
$Path = Convert-Path -LiteralPath $Path
$Server = $Share = $null
if ($env:OS -eq 'Windows_NT' -and $Path -match '^\\\\([^\\]+)\\([^\\]+)') {
    $Server, $Share = $Matches[1], $Matches[2]
}
$Folder = [IO.Path]::Combine($Path, $Name)
$BlockFile = [IO.Path]::Combine($Folder, 'blocks')
$started = [DateTime]::UtcNow.ToString('o')
$output = [IO.StreamWriter]::new([IO.File]::Open($Report, [IO.FileMode]::CreateNew))
try {
    Invoke-Check 'create' {
        $null = [IO.Directory]::CreateDirectory($Folder)
        $Run.File = [IO.FileStream]::new($BlockFile, [IO.FileMode]::CreateNew,
            [IO.FileAccess]::Write, [IO.FileShare]::None, 1, [IO.FileOptions]::WriteThrough)
        $BlockFile
    }
    Invoke-Check 'Kerberos' { Test-Kerberos } -OverSmb
    if ($Run.File) {
        Invoke-Check 'continuous availability' { Test-ContinuousAvailability } -OverSmb
        Invoke-Check 'witness' { Test-Witness } -OverSmb
        if ($VirtualMachine) { Invoke-Check 'new virtual machine' { Start-TestMachine } -OverSmb }
        if ($SqlInstance) { Invoke-Check 'new database' { New-TestDatabase } -OverSmb }
        Invoke-Check 'write' { Write-Block }
        Invoke-Check 'failover' { Test-Failover } -OverSmb
        Invoke-Check 'channels' { Test-Channel } -OverSmb
        Invoke-Check 'read back' { Test-Block }
        if ($Run.Vm) { Invoke-Check 'virtual machine' { Test-Machine } }
        if ($Run.HasDatabase) { Invoke-Check 'database' { Test-Database } }
    }
}
finally {
    if ($Run.File -or [IO.Directory]::Exists($Folder)) {
        Invoke-Check 'clean up' { Remove-TestObject }
    }
    $summary = [ordered] @{ path = $Path; started = $started; client = [Environment]::MachineName
        system = "$([Environment]::OSVersion)"; powershell = "$($PSVersionTable.PSVersion)"
        checks = $Checks }
    $output.WriteLine((ConvertTo-Json $summary -Depth 3))
    $output.Dispose()
    Write-Host "The report is $Report"
}
$results = $Checks | ForEach-Object { $_.result }
if ($results -contains 'failed') { exit 1 }
if ($results -contains 'skipped') { exit 2 }
exit 0
