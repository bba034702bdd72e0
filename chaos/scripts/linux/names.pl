# Makes, renames and removes folders and files in a folder, until a second file is there.
# Prints each call that fails or is slow, and at the end the number of calls.
use strict;
use Fcntl;
my ($folder, $stop) = @ARGV;
my $SLOW_S = 15;
my ($round, $calls) = (0, 0);
$| = 1;

# `call NAME, CODE, PATH, IS_THERE`: the call is to leave PATH there, or gone.
sub call {
    my ($name, $code, $path, $is_there) = @_;
    my $began = time;
    my $error = $code->() ? '' : "$!";
    my $took = time - $began;
    $calls++;
    print "slow $name $round: $took s\n" if $took >= $SLOW_S;
    return unless $error;
    # Linux repeats a request without saying that it is a replay, so it may meet its own effect.
    print "error $name $round: $error\n";
    $code->() or !-e $path == !$is_there or die "$name $round has no effect: $!\n";
}

until (-e $stop) {
    my $at = "$folder/" . ++$round;
    my $create = sub { sysopen(my $file, "$at/a", O_WRONLY | O_CREAT | O_EXCL) or return; syswrite($file, 'x') && close $file };
    call 'mkdir',  sub { mkdir $at }, $at, 1;
    call 'create', $create, "$at/a", 1;
    call 'rename', sub { rename "$at/a", "$at/b" }, "$at/b", 1;
    call 'unlink', sub { unlink "$at/b" }, "$at/b", 0;
    call 'rmdir',  sub { rmdir $at }, $at, 0;
}
print "$calls calls\n";
