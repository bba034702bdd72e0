"""`calls.py PROGRAM FOLDER STOP`: works in a folder until the file STOP exists. Any error ends it.

Prints one line for each round, so that the caller sees progress.
"""
import ctypes, errno, fcntl, itertools, mmap, os, signal, sqlite3, sys, time

BLOCK = 4096
program, folder, stop = sys.argv[1:]
os.chdir(folder)


def rounds():
    for number in itertools.takewhile(lambda _: not os.path.exists(stop), itertools.count(1)):
        yield number
        print(number, flush=True)


def repeated(call, *arguments):
    """The kernel fails these calls by itself during a reconnect. The manual says to repeat them."""
    while True:
        try:
            return call(*arguments)
        except OSError as error:
            is_early_unlock = error.errno == errno.EINVAL and arguments[1] == fcntl.LOCK_UN
            if error.errno != errno.EAGAIN and not is_early_unlock:
                raise
            print("repeated:", errno.errorcode[error.errno], flush=True)
            time.sleep(0.1)


def calls():
    """Each system call on an open file, with its result checked."""
    libc = ctypes.CDLL(None, use_errno=True)
    file, copy = (os.open(name, os.O_RDWR | os.O_CREAT) for name in ("file", "copy"))

    def punch(offset):
        keep_size_and_punch = 3
        if libc.fallocate(file, keep_size_and_punch, ctypes.c_long(offset), ctypes.c_long(BLOCK)):
            raise OSError(ctypes.get_errno(), "fallocate")

    for number in rounds():
        data = number.to_bytes(8, "little") * (BLOCK // 8)
        os.ftruncate(file, 2 * BLOCK)
        assert os.pwrite(file, data * 2, 0) == 2 * BLOCK
        os.fsync(file)
        repeated(os.posix_fallocate, file, 0, 4 * BLOCK)
        assert os.lseek(file, 0, os.SEEK_END) == os.fstat(file).st_size == 4 * BLOCK
        punch(BLOCK)
        assert os.lseek(file, 0, os.SEEK_DATA) == 0 and os.lseek(file, 0, os.SEEK_HOLE) >= BLOCK
        assert os.pread(file, 2 * BLOCK, 0) == data + bytes(BLOCK)
        with mmap.mmap(file, BLOCK) as mapped:
            mapped[:] = data = data[::-1]
            mapped.flush()
        assert os.copy_file_range(file, copy, BLOCK, 0, 0) == BLOCK
        os.fdatasync(copy)
        assert os.pread(copy, BLOCK, 0) == data
        os.utime(file, (number, number))
        os.setxattr(file, "user.round", data[:8])
        assert os.getxattr(file, "user.round") == data[:8]
        assert os.fstatvfs(file).f_blocks > 0


def locks():
    file = os.open("file", os.O_RDWR | os.O_CREAT)
    for _ in rounds():
        for command in fcntl.LOCK_EX, fcntl.LOCK_UN:
            repeated(fcntl.lockf, file, command, 1, 100)


def sqlite():
    database = sqlite3.connect("database", isolation_level=None)
    database.execute("pragma journal_mode=truncate")
    database.execute("pragma locking_mode=exclusive")
    database.execute("create table rows (number)")
    for number in rounds():
        database.execute("insert into rows values (?)", (number,))
    database.close()
    database = sqlite3.connect("database")
    assert database.execute("pragma integrity_check").fetchone() == ("ok",)
    assert database.execute("select count(*) from rows").fetchone() == (number,)


def fsyncs():
    """A virtual machine's program: new files, each synced."""
    for number in rounds():
        with open(str(number % 200), "wb") as file:
            file.write(os.urandom(16 * BLOCK))
            file.flush()
            os.fsync(file.fileno())


def signals():
    """A database's log writer, which gets signals while it syncs."""
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1)
    file, other = (os.open("log", os.O_RDWR | os.O_CREAT) for _ in range(2))
    for number in rounds():
        block = os.urandom(BLOCK)
        assert repeated(os.pwrite, file, block, number % 100 * BLOCK) == BLOCK
        os.fdatasync(file)
        # A failed write-back is reported once for each descriptor.
        os.fdatasync(other)
        assert os.pread(file, BLOCK, number % 100 * BLOCK) == block
        time.sleep(0.3)
    signal.setitimer(signal.ITIMER_REAL, 0)


globals()[program]()
