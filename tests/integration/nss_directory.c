/* An NSS module that stands for a directory service. Each of its accounts is a user and a group.
 *
 * The file $NSS_DIRECTORY has a line "NAME ID DELAY_MS" for each. While that file is missing, the service is away. */
#include <errno.h>
#include <grp.h>
#include <nss.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* A large group needs as much, so that the caller has to repeat its call with a larger buffer. */
#define NEEDED 50000

/* Finds an account by name, or by *id if name is NULL. The buffer gets its name. */
static enum nss_status find(const char *name, unsigned *id, char *buffer, size_t size, int *error) {
    if (size < NEEDED) {
        *error = ERANGE;
        return NSS_STATUS_TRYAGAIN;
    }
    FILE *file = fopen(getenv("NSS_DIRECTORY"), "re");
    if (file == NULL) {
        *error = ECONNREFUSED;
        return NSS_STATUS_UNAVAIL;
    }
    unsigned number, delay_ms;
    int found = 0;
    while (!found && fscanf(file, "%99s %u %u", buffer, &number, &delay_ms) == 3)
        found = name ? strcmp(name, buffer) == 0 : number == *id;
    fclose(file);
    if (!found)
        return NSS_STATUS_NOTFOUND;
    usleep(delay_ms * 1000);
    *id = number;
    return NSS_STATUS_SUCCESS;
}

static enum nss_status user(const char *name, uid_t id, struct passwd *to, char *buffer, size_t size, int *error) {
    enum nss_status status = find(name, &id, buffer, size, error);
    *to = (struct passwd){buffer, "x", id, id, "", "/", "/bin/false"};
    return status;
}

static enum nss_status group(const char *name, gid_t id, struct group *to, char *buffer, size_t size, int *error) {
    static char *no_members[] = {NULL};
    enum nss_status status = find(name, &id, buffer, size, error);
    *to = (struct group){buffer, "x", id, no_members};
    return status;
}

enum nss_status _nss_directory_getpwnam_r(const char *name, struct passwd *to, char *buffer, size_t size, int *error) {
    return user(name, 0, to, buffer, size, error);
}

enum nss_status _nss_directory_getpwuid_r(uid_t id, struct passwd *to, char *buffer, size_t size, int *error) {
    return user(NULL, id, to, buffer, size, error);
}

enum nss_status _nss_directory_getgrnam_r(const char *name, struct group *to, char *buffer, size_t size, int *error) {
    return group(name, 0, to, buffer, size, error);
}

enum nss_status _nss_directory_getgrgid_r(gid_t id, struct group *to, char *buffer, size_t size, int *error) {
    return group(NULL, id, to, buffer, size, error);
}
